package embedded

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/hashicorp/go-hclog"
	"go.etcd.io/bbolt"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/datadir"
)

// raiseFormat copies a store of an earlier format, so that an operator can go back by restoring
// the copy. The next write then records the current format.
func (f *file) raiseFormat(log hclog.Logger) error {
	if f.format == store.Format {
		return nil
	}
	copyPath := filepath.Join(f.dir, fmt.Sprintf("%s.format-%d", dataName, f.format))
	if err := f.copyTo(copyPath); err != nil {
		return refuse("cannot copy the store to %s before upgrading its format: %w; nothing was changed: the copy requires %d MiB in the data directory",
			copyPath, err, f.size()>>20+1)
	}
	log.Info("upgrading the store's format, which earlier releases cannot open; to go back, restore the copy",
		"from", f.format, "to", store.Format, "copy", copyPath)
	f.format = store.Format
	return nil
}

// copyTo writes path atomically. It keeps the copy of an earlier upgrade under another name, because
// the store may have been emptied since.
func (f *file) copyTo(path string) error {
	fresh := filepath.Join(f.dir, freshName)
	if err := os.Remove(fresh); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	out, err := datadir.OpenOwned(fresh)
	if err != nil {
		return err
	}
	defer func() { _ = os.Remove(fresh) }() // unless it was renamed
	err = f.db.View(func(tx *bbolt.Tx) error {
		_, err := tx.WriteTo(out)
		return err
	})
	if err := errors.Join(err, out.Sync(), out.Close()); err != nil {
		return err
	}
	if earlier, err := os.Lstat(path); err == nil && earlier.Mode().IsRegular() {
		if err := os.Rename(path, path+".aside-"+earlier.ModTime().UTC().Format("20060102T150405.000Z")); err != nil {
			return err
		}
	}
	if err := os.Rename(fresh, path); err != nil {
		return err
	}
	return syncDir(f.dir)
}
