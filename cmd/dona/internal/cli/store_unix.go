//go:build unix

package cli

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/fsck"
	"github.com/dodona-project/dodona/host/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// checkOffline checks the store in a data directory, or a backup, without a host.
func checkOffline(ctx context.Context, dir, file, trustDomain string) (*donav1.CheckStoreReply, error) {
	var r fsck.Report
	var found audit.Findings
	checkArchive := func(s store.Store) (audit.Findings, error) { return checkArchiveDir(ctx, s, dir) }
	look := func(s store.Store) (err error) {
		if r, err = fsck.Run(ctx, s, trustDomain); err == nil {
			found, err = checkArchive(s)
		}
		return err
	}
	var err error
	if dir != "" {
		err = embedded.ReadDir(dir, look)
	} else {
		_, err = embedded.ReadBackup(file, func(info embedded.BackupInfo, files map[string]*io.SectionReader) (err error) {
			checkArchive = func(s store.Store) (audit.Findings, error) { return checkArchiveBackup(ctx, s, files) }
			if info.Store {
				return embedded.ReadFile(file, look)
			}
			found, err = checkArchive(nil)
			return err
		})
	}
	if err != nil {
		return nil, storeFailed("check", err)
	}
	reply := &donav1.CheckStoreReply{Services: uint32(r.Services), Records: uint64(r.Records), Problems: append(r.Problems, found.Problems...), Warnings: found.Warnings}
	for _, c := range r.Chains {
		reply.Chains = append(reply.Chains, &donav1.CheckedChain{Chain: c.Name, Entries: c.Entries, Head: c.Head})
	}
	return reply, nil
}

func checkArchiveDir(ctx context.Context, s store.Store, dir string) (audit.Findings, error) {
	return audit.CheckFiles(ctx, s, audit.ArchiveFiles(dir), func(name string) (io.ReadCloser, error) { return os.DirFS(dir).Open(name) })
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

func restoreOffline(ctx context.Context, file, dir string) (backupContents, error) {
	f, err := os.Open(file)
	if err != nil {
		return backupContents{}, usage("cannot read FILE: %v", err)
	}
	defer func() { _ = f.Close() }()
	info, err := embedded.RestoreBackup(dir, f)
	if err != nil {
		return backupContents{}, storeFailed("restore", err)
	}
	var found audit.Findings
	if info.Store {
		err = embedded.ReadDir(dir, func(s store.Store) (err error) {
			if info.Archive {
				found, err = checkArchiveDir(ctx, s, dir)
			}
			found.Warnings = append(found.Warnings, rollout.RestoreWarnings(ctx, s)...)
			return err
		})
	} else {
		found, err = checkArchiveDir(ctx, nil, dir)
	}
	if err != nil {
		found.Problems = append(found.Problems, "cannot check the restored data: "+err.Error())
	}
	return backupContents{info.Store, info.Archive, info.ArchiveFiles, findings(found)}, nil
}

func compactOffline(dir string) (before, after int64, err error) {
	if before, after, err = embedded.Compact(dir); err != nil {
		return 0, 0, storeFailed("compact", err)
	}
	return before, after, nil
}

func storeFailed(operation string, err error) error {
	switch {
	case errors.Is(err, store.ErrRefused):
		return &failure{code: ExitRefused, kind: "REFUSED", msg: operation + ": " + err.Error()}
	case errors.Is(err, fs.ErrNotExist):
		return usage("%s: %v", operation, err)
	}
	return failed("STORE", "%s: %v", operation, err)
}
