//go:build unix

package poolserve

import (
	"math"
	"syscall"
)

// maxChecks returns how many concurrent checks fit the limit of open files. Resolving a name
// can take two sockets.
func maxChecks() int {
	const reserved = 32
	var files syscall.Rlimit
	if syscall.Getrlimit(syscall.RLIMIT_NOFILE, &files) != nil {
		return math.MaxInt
	}
	return max(1, (int(min(files.Cur, math.MaxInt32))-reserved)/2)
}
