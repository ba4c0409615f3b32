package systest

import (
	"errors"
	"os"
	"path/filepath"
	"syscall"
	"testing"
)

// Volume is a small file system that a test can fill.
type Volume struct {
	t       testing.TB
	ballast string
}

// Mount mounts a volume of a size such as "16m" on dir, or skips the test if that
// is not permitted.
func Mount(t testing.TB, dir, size string) *Volume {
	t.Helper()
	Must(t, os.MkdirAll(dir, 0o700))
	unmount, err := mountTmpfs(dir, size)
	if err != nil {
		t.Skipf("needs the right to mount a small file system: %v", err)
	}
	t.Cleanup(func() { Must(t, unmount()) })
	return &Volume{t, filepath.Join(dir, "ballast")}
}

// Fill uses up the free space to the last byte.
func (v *Volume) Fill() {
	v.t.Helper()
	f, err := os.Create(v.ballast)
	Must(v.t, err)
	defer f.Close()
	for _, size := range []int{1 << 20, 4096, 1} {
		for err = nil; err == nil; {
			_, err = f.Write(make([]byte, size))
		}
		if !errors.Is(err, syscall.ENOSPC) {
			v.t.Fatal(err)
		}
	}
}

// Free undoes Fill.
func (v *Volume) Free() {
	v.t.Helper()
	Must(v.t, os.Remove(v.ballast))
}
