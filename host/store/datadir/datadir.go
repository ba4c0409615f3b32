// Package datadir restricts a host's data directory to its owner and locks it for one host at
// a time. The store backends and the host's other packages that keep files there call it. An
// unsafe directory is rejected with [store.ErrRefused] and left unchanged.
package datadir

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/filelock"
	"github.com/dodona-project/dodona/internal/text/atomicfile"
)

// lockName is the file that the host which runs has locked.
const lockName = "store.lock"

func refuse(format string, args ...any) error {
	return fmt.Errorf("%w: "+format, append([]any{store.ErrRefused}, args...)...)
}

// Prepare makes dir with mode 0700, or checks the one that is there.
func Prepare(dir string) error {
	info, err := os.Stat(dir)
	if errors.Is(err, fs.ErrNotExist) {
		if err := os.MkdirAll(dir, 0o700); err != nil {
			return fmt.Errorf("store: data directory: %w", err)
		}
		info, err = os.Stat(dir)
	}
	if err != nil {
		return fmt.Errorf("store: data directory: %w", err)
	}
	if !info.IsDir() {
		return refuse("data directory %s is not a directory", dir)
	}
	if mode := info.Mode().Perm(); mode&0o077 != 0 && !groupVolume(dir, info) {
		return refuse("data directory %s has mode %04o but must be accessible only to its owner: chmod 700 %s", dir, mode, dir)
	}
	return nil
}

// CheckFile refuses what is not a regular file for its owner only.
func CheckFile(path string) error {
	info, err := os.Lstat(path)
	if err != nil {
		return fmt.Errorf("store: %w", err)
	}
	if !info.Mode().IsRegular() {
		return refuse("%s is not a regular file", path)
	}
	if mode := info.Mode().Perm(); mode&0o007 != 0 || mode&0o070 != 0 && !groupVolume(filepath.Dir(path), info) {
		return refuse("%s has mode %04o but must be accessible only to its owner: chmod 600 %s", path, mode, path)
	}
	return nil
}

// WriteFile replaces a file of the host's own, which only its owner may read, as one
// step.
func WriteFile(name string, data []byte) error {
	return atomicfile.Write(name, data)
}

// Lock takes dir for this process, or refuses it when another has it for longer
// than timeout. The lock is the kernel's: it ends with the process, and the file
// that carries it stays.
func Lock(dir string, timeout time.Duration) (unlock func() error, err error) {
	path := filepath.Join(dir, lockName)
	f, err := OpenOwned(path)
	if err != nil {
		return nil, fmt.Errorf("store: lock: %w", err)
	}
	if err := CheckFile(path); err != nil {
		_ = f.Close()
		return nil, err
	}
	err = filelock.PollFor(timeout, f, 20*time.Millisecond)
	if err == nil {
		return f.Close, nil
	}
	_ = f.Close()
	if errors.Is(err, filelock.ErrLocked) {
		return nil, refuse("%s is locked: another host is running on this data directory; stop it, or use another --data-dir", path)
	}
	return nil, fmt.Errorf("store: lock %s: %w", path, err)
}
