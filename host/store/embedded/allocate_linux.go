package embedded

import (
	"os"

	"golang.org/x/sys/unix"
)

// allocate reserves disk blocks for a range of f without changing its size.
func allocate(f *os.File, offset, length int64) error {
	return unix.Fallocate(int(f.Fd()), unix.FALLOC_FL_KEEP_SIZE, offset, length)
}
