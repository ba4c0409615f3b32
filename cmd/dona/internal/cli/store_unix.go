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
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/fsck"
	"github.com/dodona-project/dodona/host/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	"github.com/dodona-project/dodona/host/store/redis"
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

// restoreOffline restores into the embedded store in dir, or into the store that a host's
// configuration file specifies.
func restoreOffline(ctx context.Context, file, dir, configFile string) (got backupContents, err error) {
	restore := func(r io.Reader) (embedded.BackupInfo, error) { return embedded.RestoreBackup(dir, r) }
	read := func(fn func(store.Store) error) error { return embedded.ReadDir(dir, fn) }
	if configFile != "" {
		c, err := config.Load(configFile, os.Environ(), nil)
		if err != nil {
			return got, configuration("--config: %v", err)
		}
		if dir = c.DataDir; c.Store != "embedded" {
			got.redis = c.Store
			o := redis.Options{Target: c.Redis, Replicas: c.RedisReplicas, Dir: dir, CallTimeout: 30 * time.Second}
			restore = func(r io.Reader) (embedded.BackupInfo, error) { return redis.RestoreBackup(ctx, o, r) }
			read = func(fn func(store.Store) error) error { return readRedis(ctx, o, fn) }
		}
	}
	f, err := os.Open(file)
	if err != nil {
		return got, usage("cannot read FILE: %v", err)
	}
	defer func() { _ = f.Close() }()
	info, err := restore(f)
	if err != nil {
		return got, storeFailed("restore", err)
	}
	var found audit.Findings
	if info.Store {
		err = read(func(s store.Store) (err error) {
			if info.Archive {
				found, err = checkArchiveDir(ctx, s, dir)
			}
			found.Warnings = append(found.Warnings, rollout.RestoreWarnings(ctx, s)...)
			return err
		})
	} else {
		found, err = checkArchiveDir(ctx, nil, dir)
	}
	if errors.Is(err, store.ErrForeign) {
		found.Warnings = append(found.Warnings, "hosts have used this Redis before, so they report a foreign store until you run dona store adopt")
	} else if err != nil {
		found.Problems = append(found.Problems, "cannot check the restored data: "+err.Error())
	}
	got.Store, got.Archive, got.ArchiveFiles, got.findings, got.dataDir = info.Store, info.Archive, info.ArchiveFiles, findings(found), dir
	return got, nil
}

// readRedis opens a Redis store without recording that in the host's data directory.
func readRedis(ctx context.Context, o redis.Options, fn func(store.Store) error) (err error) {
	if o.Dir, err = os.MkdirTemp(o.Dir, ".restore"); err != nil {
		return err
	}
	defer os.RemoveAll(o.Dir)
	s, err := redis.Open(ctx, o)
	if err != nil {
		return err
	}
	defer s.Close()
	if _, err := s.LogNames(ctx); err != nil { // reports a foreign store
		return err
	}
	return fn(s)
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
