// Package testwait polls for a condition. It is for tests that run in one process; the
// tests of real programs use systest.
package testwait

import (
	"errors"
	"testing"
	"time"
)

// Patience is a limit that only a hang exhausts, even on a busy machine.
const Patience = 90 * time.Second

// Eventually polls until check returns nil, and fails the test with the last error
// after Patience.
func Eventually(t testing.TB, check func() error) {
	t.Helper()
	start := time.Now()
	for err := check(); err != nil; err = check() {
		waited := time.Since(start)
		if waited > Patience {
			t.Fatalf("after %s: %v", Patience, err)
		}
		// Poll often at first, so that a quick condition does not slow the test down.
		time.Sleep(min(2*time.Millisecond+waited/20, 200*time.Millisecond))
	}
}

// Until polls until ok returns true. what describes the condition in a failure.
func Until(t testing.TB, what string, ok func() bool) {
	t.Helper()
	Eventually(t, func() error {
		if ok() {
			return nil
		}
		return errors.New("still waiting: " + what)
	})
}
