package systest

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"golang.org/x/sys/unix"
)

// Systems mostly wait, but too many starve each other until real deadlines expire. The limit
// applies to all of the user's test processes together. A test may start several systems, so
// the limit is never small.
var (
	maxSystems = max(12, 4*runtime.NumCPU())
	slotDir    = filepath.Join(os.TempDir(), fmt.Sprint("dodona-systest-", os.Getuid()))
)

// acquireSlot waits for one of n lock files in dir, and keeps it until the test ends.
func acquireSlot(t testing.TB, dir string, n int) {
	t.Helper()
	Must(t, os.MkdirAll(dir, 0o700))
	for ; ; time.Sleep(100 * time.Millisecond) {
		for i := range n {
			slot, err := os.OpenFile(filepath.Join(dir, fmt.Sprint(i)), os.O_CREATE|os.O_RDONLY, 0o600)
			Must(t, err)
			if err = unix.Flock(int(slot.Fd()), unix.LOCK_EX|unix.LOCK_NB); !errors.Is(err, unix.EWOULDBLOCK) {
				t.Cleanup(func() { _ = slot.Close() })
				Must(t, err)
				return
			}
			_ = slot.Close()
		}
	}
}
