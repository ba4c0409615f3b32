// Package restoremark leaves a note in a data directory that a backup was restored. The next
// host that starts there records it in the store, so the restored data stays an exact copy.
package restoremark

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"

	"github.com/dodona-project/dodona/internal/dirowner"
)

const fileName = "restored"

// Set marks a data directory.
func Set(dir string) error {
	f, err := dirowner.Open(filepath.Join(dir, fileName))
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// Take calls record if the directory is marked, and removes the mark if that succeeds.
func Take(dir string, record func() error) error {
	path := filepath.Join(dir, fileName)
	if _, err := os.Lstat(path); dir == "" || errors.Is(err, fs.ErrNotExist) {
		return nil
	} else if err != nil {
		return err
	}
	if err := record(); err != nil {
		return err
	}
	return os.Remove(path)
}
