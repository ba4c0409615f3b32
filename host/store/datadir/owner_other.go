//go:build !unix

package datadir

import "io/fs"

func ownerToInherit(string) (uid, gid int, ok bool) { return 0, 0, false }

func groupVolume(string, fs.FileInfo) bool { return false }
