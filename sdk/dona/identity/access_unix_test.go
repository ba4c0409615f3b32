//go:build unix

package identity

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

func TestKeepAccess(t *testing.T) {
	group := os.Getgid()
	if os.Getuid() == 0 {
		group = 4242
	}
	for _, c := range []struct {
		name      string
		old, want os.FileMode
	}{{"key.pem", 0o640, 0o640}, {"key.pem", 0o666, 0o640}, {"cert.pem", 0o644, 0o644}} {
		old, next := filepath.Join(t.TempDir(), c.name), filepath.Join(t.TempDir(), "next")
		if err := errors.Join(os.WriteFile(old, nil, 0o600), os.WriteFile(next, nil, 0o600), os.Chmod(old, c.old), os.Chown(old, -1, group)); err != nil {
			t.Fatal(err)
		}
		keepAccess(old, next)
		if info, err := os.Stat(next); err != nil || info.Mode().Perm() != c.want || int(info.Sys().(*syscall.Stat_t).Gid) != group {
			t.Errorf("%+v: got %v, %v", c, info, err)
		}
	}
}
