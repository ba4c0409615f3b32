// Package atomicfile replaces files so that readers see either the old or the new contents.
// The new file has mode 0600. The host, the SDK and the plugin installer call it.
package atomicfile

import (
	"errors"
	"os"
	"path/filepath"
)

// Write replaces a file and flushes it to disk.
func Write(name string, data []byte) error {
	if err := replace(name, data, true); err != nil {
		return err
	}
	if dir, err := os.Open(filepath.Dir(name)); err == nil {
		_ = dir.Sync() // not all file systems support it
		_ = dir.Close()
	}
	return nil
}

// WriteUnsynced is Write for caches, whose files may be corrupt after a power failure.
func WriteUnsynced(name string, data []byte) error { return replace(name, data, false) }

func replace(name string, data []byte, sync bool) error {
	tmp, err := os.CreateTemp(filepath.Dir(name), "."+filepath.Base(name)+".*")
	if err != nil {
		return err
	}
	if _, err = tmp.Write(data); err == nil && sync {
		err = tmp.Sync()
	}
	if err = errors.Join(err, tmp.Close()); err == nil {
		err = os.Rename(tmp.Name(), name)
	}
	if err != nil {
		_ = os.Remove(tmp.Name())
	}
	return err
}
