//go:build unix

package secretfile

import (
	"errors"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
)

func TestModes(t *testing.T) {
	for mode, want := range map[os.FileMode]struct{ writableMount, readOnlyMount bool }{
		0o400: {true, true}, 0o600: {true, true}, 0o440: {true, true}, 0o640: {true, true},
		0o444: {false, true}, 0o644: {false, true},
		0o660: {}, 0o602: {}, 0o777: {},
	} {
		if rw, ro := checkMode(mode, false), checkMode(mode, true); (rw == nil) != want.writableMount || (ro == nil) != want.readOnlyMount {
			t.Errorf("mode %04o: %v; on a read-only mount: %v", mode, rw, ro)
		}
	}
}

func TestRead(t *testing.T) {
	t.Chdir(t.TempDir())
	if err := errors.Join(os.WriteFile("key", []byte("hunter2"), 0o600), os.Symlink("key", "link"), syscall.Mkfifo("fifo", 0o600)); err != nil {
		t.Fatal(err)
	}
	if got, err := Read("link", 7); err != nil || string(got) != "hunter2" {
		t.Errorf("got %q, %v", got, err)
	}
	for name, want := range map[string]string{"key": "at most 6 bytes", "fifo": "not a regular file", ".": "not a regular file", filepath.Join("no", "key"): "no such file"} {
		if _, err := Read(name, 6); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter") {
			t.Errorf("%s: got %v, want %q", name, err, want)
		}
	}
}

// OpenSSL writes the name of a key in front of its PEM block, in the bytes that the key store had.
func TestOnlyPEMFilesMayHaveOtherEncodings(t *testing.T) {
	const text = "friendlyName: M\xfcller\n-----BEGIN PRIVATE KEY-----\nAAAA\n-----END PRIVATE KEY-----\n"
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	if got, err := ReadKey(path, 1<<10); err != nil || string(got) != text {
		t.Errorf("as a key: got %q, %v", got, err)
	}
	if _, err := Read(path, 1<<10); err == nil || !strings.Contains(err.Error(), "line 1 is not UTF-8") {
		t.Errorf("as a password: got %v", err)
	}
}
