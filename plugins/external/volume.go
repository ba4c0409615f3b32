package external

import (
	"fmt"
	"io/fs"
	"os"
	"syscall"

	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/plugins/lock"
)

// statLock follows a lock that is a link within the directory, as in a ConfigMap volume.
// A dangling link is an error, not a missing lock.
func (d *Dir) statLock() (path string, info fs.FileInfo, err error) {
	path = d.LockPath()
	if info, err = os.Lstat(path); err != nil {
		return "", nil, fmt.Errorf("%s: %w", path, unwrapped(err))
	}
	if info.Mode()&fs.ModeSymlink == 0 {
		return path, info, nil
	}
	if path, info, err = d.walk(lock.Name, trusted); err != nil {
		return "", nil, fmt.Errorf("%s is not a regular file or a link to one: %s", d.LockPath(), err.Error())
	}
	return path, info, nil
}

// onReadOnlyMount reports whether a path's write permissions have no effect here.
func onReadOnlyMount(path string) bool {
	f, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NOFOLLOW|syscall.O_NONBLOCK, 0)
	if err != nil {
		return false
	}
	defer func() { _ = f.Close() }()
	return secretfile.ReadOnlyMount(f)
}
