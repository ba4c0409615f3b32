//go:build unix

package datadir

import (
	"io/fs"
	"os"
	"slices"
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

// groupVolume reports whether dir is set up as Kubernetes does for fsGroup: setgid, not
// world-writable, and owned by a group of this process that also owns entry. The
// kubelet restores group access at every mount, so chmod would not help.
func groupVolume(dir string, entry fs.FileInfo) bool {
	info, err := os.Stat(dir)
	if err != nil || info.Mode()&fs.ModeSetgid == 0 || info.Mode().Perm()&0o072 != 0o070 {
		return false
	}
	gid := info.Sys().(*syscall.Stat_t).Gid
	groups, _ := os.Getgroups()
	return entry.Sys().(*syscall.Stat_t).Gid == gid && slices.Contains(append(groups, os.Getegid()), int(gid))
}
