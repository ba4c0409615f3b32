//go:build unix

package storecmd

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"os/exec"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/poolserve"
	"github.com/dodona-project/dodona/cmd/internal/restore"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/fsck"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// checkOffline checks the store in a data directory, or a backup, without a host.
func checkOffline(ctx context.Context, dir, file, trustDomain string) (*donav1.CheckStoreReply, error) {
	var r fsck.Report
	var found audit.Findings
	checkArchive := func(s store.Store) (audit.Findings, error) { return restore.CheckArchive(ctx, s, dir) }
	check := func(s store.Store) (err error) {
		if r, err = fsck.Run(ctx, s, trustDomain); err == nil {
			found, err = checkArchive(s)
		}
		return err
	}
	var err error
	if dir != "" {
		err = embedded.ReadDir(dir, check)
	} else {
		_, err = embedded.ReadBackup(file, func(info embedded.BackupInfo, files map[string]*io.SectionReader) (err error) {
			checkArchive = func(s store.Store) (audit.Findings, error) { return checkArchiveBackup(ctx, s, files) }
			if info.Store {
				return embedded.ReadFile(file, check)
			}
			found, err = checkArchive(nil)
			return err
		})
	}
	if err != nil {
		return nil, storeError("check", err)
	}
	reply := &donav1.CheckStoreReply{Services: uint32(r.Services), Records: uint64(r.Records), Problems: append(r.Problems, found.Problems...), Warnings: append(r.Warnings, found.Warnings...)}
	for _, c := range r.Chains {
		reply.Chains = append(reply.Chains, &donav1.CheckedChain{Chain: c.Name, Entries: c.Entries, Head: c.Head})
	}
	return reply, nil
}

func checkArchiveBackup(ctx context.Context, s store.Store, files map[string]*io.SectionReader) (audit.Findings, error) {
	if files == nil {
		return audit.Findings{Warnings: []string{"this file does not include the audit archive"}}, nil
	}
	return audit.CheckFiles(ctx, s, slices.Collect(maps.Keys(files)), func(name string) (io.ReadCloser, error) {
		if f := files[name]; f != nil {
			return io.NopCloser(io.NewSectionReader(f, 0, f.Size())), nil
		}
		return nil, fs.ErrNotExist
	})
}

// restoreOffline restores into the embedded store in dir, or into the store that a host's
// configuration file specifies.
func restoreOffline(ctx context.Context, file, dir, configFile string) (restore.Result, error) {
	backup, err := os.Open(file)
	if err != nil {
		return restore.Result{}, cliapp.Usagef("cannot read FILE: %v", err)
	}
	defer func() { _ = backup.Close() }()
	if configFile != "" {
		return restoreWithHost(ctx, backup, configFile)
	}
	result, err := restore.Embedded(dir).Restore(ctx, backup)
	if err != nil {
		return result, storeError("restore", err)
	}
	return result, nil
}

// restoreWithHost has dona-host read its own configuration and load the backup.
func restoreWithHost(ctx context.Context, backup *os.File, configFile string) (result restore.Result, err error) {
	program, err := poolserve.FindProgram("dona-host")
	if err != nil {
		return result, cliapp.Failf("STORE", "restore: %v", err)
	}
	var stderr strings.Builder
	cmd := exec.CommandContext(ctx, program, "__restore", configFile)
	cmd.Stdin, cmd.Stderr = backup, &stderr
	output, err := cmd.Output()
	if err == nil {
		err = json.Unmarshal(output, &result)
	}
	if err == nil {
		return result, nil
	}
	problem := cmp.Or(strings.TrimSpace(stderr.String()), err.Error())
	switch cmd.ProcessState.ExitCode() {
	case cliapp.ExitConfig:
		return result, cliapp.Configf("--config: %s", problem)
	case cliapp.ExitRefused:
		return result, &cliapp.Error{Exit: cliapp.ExitRefused, Kind: "REFUSED", Message: "restore: " + problem}
	}
	return result, cliapp.Failf("STORE", "restore: %s", problem)
}

func compactOffline(dir string) (before, after int64, err error) {
	if before, after, err = embedded.Compact(dir); err != nil {
		return 0, 0, storeError("compact", err)
	}
	return before, after, nil
}

func storeError(operation string, err error) error {
	switch {
	case errors.Is(err, store.ErrRefused):
		return &cliapp.Error{Exit: cliapp.ExitRefused, Kind: "REFUSED", Message: operation + ": " + err.Error()}
	case errors.Is(err, fs.ErrNotExist):
		return cliapp.Usagef("%s: %v", operation, err)
	}
	return cliapp.Failf("STORE", "%s: %v", operation, err)
}
