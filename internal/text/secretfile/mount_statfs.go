//go:build linux || darwin || freebsd

package secretfile

import (
	"os"
	"syscall"
)

// mountReadOnly is ST_RDONLY on Linux and MNT_RDONLY on macOS and FreeBSD.
const mountReadOnly = 1

// ReadOnlyMount reports whether an open file or directory is on a read-only mount.
func ReadOnlyMount(f *os.File) bool {
	var fs syscall.Statfs_t
	return syscall.Fstatfs(int(f.Fd()), &fs) == nil && fs.Flags&mountReadOnly != 0
}
