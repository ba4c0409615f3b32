package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// This file leaves a note in a data directory that a backup was restored. The next
// host that starts there records it in the store, so the restored data stays an exact copy.

const restoreMarkName = "restored"

// MarkRestored marks a data directory.
func MarkRestored(dir string) error {
	f, err := OpenOwned(filepath.Join(dir, restoreMarkName))
	if err != nil {
		return err
	}
	return errors.Join(f.Sync(), f.Close())
}

// TakeRestoreMark calls record if the directory is marked, and removes the mark if that succeeds.
func TakeRestoreMark(dir string, record func() error) error {
	path := filepath.Join(dir, restoreMarkName)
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
