package embedded

import "golang.org/x/sys/unix"

// releaseMapping removes the pages of a read-only file mapping from the resident set.
// They stay in the page cache, and the next access maps them again.
func releaseMapping(address uintptr, size int64) {
	_, _, _ = unix.Syscall(unix.SYS_MADVISE, address, uintptr(size), unix.MADV_DONTNEED) // only an optimization
}
