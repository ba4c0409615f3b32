//go:build unix

package secretfile

import (
	"fmt"
	"os"
	"path/filepath"
	"syscall"
)

func checkMode(mode os.FileMode, readOnly bool) error {
	switch {
	case mode&0o022 != 0 && readOnly: // the same file may be writable through another mount
		return fmt.Errorf("has mode %04o and is writable by group or others; mount it with mode 0440", mode)
	case mode&0o022 != 0:
		return fmt.Errorf("has mode %04o and is writable by group or others; run chmod 600 on it", mode)
	case mode&0o004 != 0 && !readOnly:
		return fmt.Errorf("has mode %04o and is readable by all users; run chmod 600 on it, or mount it read-only", mode)
	}
	return nil
}

// CheckParent rejects a file that other users could replace through its directory. A
// directory that they can write to must be on a read-only mount, or be sticky with the
// file owned by root or this user.
func CheckParent(path string) error {
	dir := filepath.Dir(path)
	info, err := os.Stat(dir)
	if err != nil || info.Mode().Perm()&0o022 == 0 {
		return err
	}
	if f, err := os.Open(dir); err == nil {
		defer func() { _ = f.Close() }()
		if ReadOnlyMount(f) {
			return nil
		}
	}
	if info.Mode()&os.ModeSticky == 0 {
		return fmt.Errorf("%[1]s has mode %04[2]o and is writable by group or others; run chmod go-w %[1]s", dir, info.Mode().Perm())
	}
	entry, err := os.Lstat(path)
	if err != nil {
		return err
	}
	if stat, ok := entry.Sys().(*syscall.Stat_t); ok && stat.Uid != 0 && int(stat.Uid) != os.Geteuid() {
		return fmt.Errorf("%s is in a shared directory and belongs to another user (uid %d); move it to a private directory", path, stat.Uid)
	}
	return nil
}
