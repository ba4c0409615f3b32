package ship

import (
	"errors"
	"os"

	"golang.org/x/sys/unix"
)

// openLocked opens a file or directory with an exclusive lock, or returns errLocked.
func openLocked(name string, flags int) (*os.File, error) {
	file, err := os.OpenFile(name, flags, 0o600)
	if err != nil {
		return nil, err
	}
	err = unix.Flock(int(file.Fd()), unix.LOCK_EX|unix.LOCK_NB)
	if err == nil {
		return file, nil
	}
	file.Close()
	if errors.Is(err, unix.EWOULDBLOCK) {
		return nil, errLocked
	}
	return nil, err
}

// freeSpace returns the bytes that users other than root can still write to a file system.
func freeSpace(dir *os.File) (int64, error) {
	var stat unix.Statfs_t
	err := unix.Fstatfs(int(dir.Fd()), &stat)
	return int64(stat.Bavail) * int64(stat.Bsize), err
}

// flush writes a whole file system to its disk, which is much faster than syncing each new file.
func flush(dir *os.File) error { return unix.Syncfs(int(dir.Fd())) }
