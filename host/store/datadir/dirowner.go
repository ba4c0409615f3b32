package datadir

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
)

// This file gives the files that root creates in a host's data directory to that
// directory's owner, so that the host can open them after a restore or a check under sudo.
//
// A failure to change the owner is ignored: root may lack that right, as on NFS, and the host
// reports a file that it cannot open.

// OpenOwned opens a file for reading and writing, and creates it with mode 0600 if it is missing. An
// existing file keeps its owner, because it may be a link to anything.
func OpenOwned(name string) (*os.File, error) {
	f, err := os.OpenFile(name, os.O_CREATE|os.O_EXCL|os.O_RDWR, 0o600)
	if errors.Is(err, fs.ErrExist) {
		return os.OpenFile(name, os.O_RDWR, 0)
	}
	if err == nil {
		InheritOwner(f)
	}
	return f, err
}

// InheritOwner gives a newly created file the owner of its directory.
func InheritOwner(f *os.File) {
	if uid, gid, ok := ownerToInherit(filepath.Dir(f.Name())); ok {
		_ = f.Chown(uid, gid)
	}
}

// MkdirAll creates dir and its missing parents with mode 0700, each with the owner of its parent.
func MkdirAll(dir string) error {
	parent := filepath.Dir(dir)
	if _, err := os.Stat(dir); !errors.Is(err, fs.ErrNotExist) || parent == dir {
		return err
	}
	if err := MkdirAll(parent); err != nil {
		return err
	}
	if err := os.Mkdir(dir, 0o700); err != nil {
		return err
	}
	if uid, gid, ok := ownerToInherit(parent); ok {
		_ = os.Lchown(dir, uid, gid)
	}
	return nil
}
