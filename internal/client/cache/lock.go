package cache

import (
	"os"

	"github.com/dodona-project/dodona/internal/process/filelock"
)

// lock keeps other processes and goroutines from saving into a folder until unlock
// is called. Whoever holds it for longer than lockPatience is stopped or on a slow
// disk: then it goes on without, as where the system has no such lock.
func lock(dir string) (unlock func()) {
	f, err := os.Open(dir)
	if err != nil {
		return func() {} // saving says why
	}
	_ = filelock.PollFor(lockPatience, f, lockEvery)
	return func() { _ = f.Close() } // which unlocks
}
