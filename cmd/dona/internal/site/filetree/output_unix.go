//go:build unix

package filetree

import (
	"errors"
	"io/fs"
	"os"
	"time"

	"golang.org/x/sys/unix"
)

// An output is a new file. It bypasses os.File and os.Root, whose additional system calls matter
// for many small files. Its name has no slash, and no link is followed.
type output struct {
	dir, fd int
	name    string
}

func createOutput(dir *os.File, name string, mode fs.FileMode) (o output, err error) {
	o = output{dir: int(dir.Fd()), name: name}
	for {
		o.fd, err = unix.Openat(o.dir, name, unix.O_WRONLY|unix.O_CREAT|unix.O_EXCL|unix.O_CLOEXEC, uint32(mode))
		if !errors.Is(err, unix.EINTR) {
			return o, err
		}
	}
}

func (o output) Write(p []byte) (written int, _ error) {
	for written < len(p) {
		n, err := unix.Write(o.fd, p[written:])
		if err != nil && !errors.Is(err, unix.EINTR) {
			return written, err
		}
		written += max(n, 0)
	}
	return written, nil
}

// finish closes the file and sets its time, on which compiled Python files and ETags depend.
func (o output) finish(modified time.Time) error {
	if err := unix.Close(o.fd); err != nil {
		return err
	}
	at := unix.NsecToTimespec(modified.UnixNano())
	return unix.UtimesNanoAt(o.dir, o.name, []unix.Timespec{at, at}, unix.AT_SYMLINK_NOFOLLOW)
}
