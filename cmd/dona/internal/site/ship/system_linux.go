package ship

import (
	"errors"
	"io/fs"
	"os"
	"syscall"

	"golang.org/x/sys/unix"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/internal/process/filelock"
)

// openLocked opens a file or directory with an exclusive lock, or returns errLocked.
func openLocked(name string, flags int) (*os.File, error) {
	file, err := os.OpenFile(name, flags, 0o600)
	if err != nil {
		return nil, err
	}
	err = filelock.Try(file)
	if err == nil {
		return file, nil
	}
	file.Close()
	if errors.Is(err, filelock.ErrLocked) {
		return nil, errLocked
	}
	return nil, err
}

// openShared opens a directory with a lock that excludes only openLocked.
func openShared(name string) (*os.File, error) {
	dir, err := os.Open(name)
	if err != nil {
		return nil, err
	}
	if err := filelock.WaitShared(dir); err != nil {
		return nil, errors.Join(err, dir.Close())
	}
	return dir, nil
}

// canWrite checks a directory's mode, and knows neither further groups nor access control lists.
func canWrite(dir fs.FileInfo, as container.Owner) bool {
	stat, ok := dir.Sys().(*syscall.Stat_t)
	if !ok || as.User == 0 || int(stat.Uid) == as.User {
		return true
	}
	return dir.Mode()&0o002 != 0 || int(stat.Gid) == as.Group && dir.Mode()&0o020 != 0
}

// freeSpace returns the bytes that users other than root can still write to a file system.
func freeSpace(dir *os.File) (int64, error) {
	var stat unix.Statfs_t
	err := unix.Fstatfs(int(dir.Fd()), &stat)
	return int64(stat.Bavail) * int64(stat.Bsize), err
}

// flush writes a whole file system to its disk, which is much faster than syncing each new file.
func flush(dir *os.File) error { return unix.Syncfs(int(dir.Fd())) }
