//go:build unix

package restore

import (
	"context"
	"errors"
	"io"
	"os"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/fsck"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
	"github.com/dodona-project/dodona/host/store/embedded"
)

// A Target is the store that receives a backup.
type Target struct {
	DataDir string
	Load    func(backup io.Reader) (embedded.BackupInfo, error)
	Read    func(func(store.Store) error) error
}

// Embedded returns the embedded store in a data directory.
func Embedded(dir string) Target {
	return Target{
		DataDir: dir,
		Load:    func(backup io.Reader) (embedded.BackupInfo, error) { return embedded.RestoreBackup(dir, backup) },
		Read:    func(read func(store.Store) error) error { return embedded.ReadDir(dir, read) },
	}
}

// Restore loads a backup and verifies its audit archive.
func (t Target) Restore(ctx context.Context, backup io.Reader) (Result, error) {
	info, err := t.Load(backup)
	if err == nil && info.Store {
		err = datadir.MarkRestored(t.DataDir)
	}
	if err != nil {
		return Result{}, err
	}
	var found audit.Findings
	if info.Store {
		err = t.Read(func(s store.Store) (err error) {
			if info.Archive {
				found, err = CheckArchive(ctx, s, t.DataDir)
			}
			found.Warnings = append(found.Warnings, rollout.RestoreWarnings(ctx, s)...)
			found.Warnings = append(found.Warnings, fsck.RuleWarnings(ctx, s, t.DataDir)...)
			return err
		})
	} else {
		found, err = CheckArchive(ctx, nil, t.DataDir)
	}
	if errors.Is(err, store.ErrForeign) {
		found.Warnings = append(found.Warnings, "hosts have used this Redis before, so they report a foreign store until you run dona store adopt")
	} else if err != nil {
		found.Problems = append(found.Problems, "cannot check the restored data: "+err.Error())
	}
	return Result{Store: info.Store, Archive: info.Archive, ArchiveFiles: info.ArchiveFiles, Problems: found.Problems, Warnings: found.Warnings, DataDir: t.DataDir}, nil
}

// CheckArchive verifies the audit archive in a data directory, against s unless that is nil.
func CheckArchive(ctx context.Context, s store.Store, dir string) (audit.Findings, error) {
	return audit.CheckFiles(ctx, s, audit.ArchiveFiles(dir), func(name string) (io.ReadCloser, error) { return os.DirFS(dir).Open(name) })
}
