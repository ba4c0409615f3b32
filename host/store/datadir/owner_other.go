//go:build !unix

package datadir

func ownerToInherit(string) (uid, gid int, ok bool) { return 0, 0, false }
