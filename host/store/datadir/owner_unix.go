//go:build unix

package datadir

import (
	"os"
	"syscall"
)

// ownerToInherit returns dir's owner if the process is root and the owner is not.
func ownerToInherit(dir string) (uid, gid int, ok bool) {
	var stat syscall.Stat_t
	if os.Geteuid() != 0 || syscall.Stat(dir, &stat) != nil {
		return 0, 0, false
	}
	return int(stat.Uid), int(stat.Gid), stat.Uid != 0
}
