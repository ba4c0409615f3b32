// Package filelock takes advisory locks on open files and directories. A lock lasts until the
// file is closed or the process ends.
package filelock

import (
	"context"
	"errors"
	"os"
	"time"
)

// ErrLocked means that another open file has the lock.
var ErrLocked = errors.New("is locked")

// Try takes an exclusive lock without waiting.
func Try(f *os.File) error { return flock(f, exclusive|nonBlocking) }

// Wait waits for an exclusive lock.
func Wait(f *os.File) error { return flock(f, exclusive) }

// WaitShared waits for a lock that conflicts only with exclusive ones.
func WaitShared(f *os.File) error { return flock(f, shared) }

// Poll calls Try at least once, and repeats it while it returns ErrLocked and ctx is not done.
func Poll(ctx context.Context, f *os.File, interval time.Duration) error {
	for {
		if err := Try(f); !errors.Is(err, ErrLocked) {
			return err
		}
		select {
		case <-ctx.Done():
			return ErrLocked
		case <-time.After(interval):
		}
	}
}

// PollFor is Poll with a timeout.
func PollFor(timeout time.Duration, f *os.File, interval time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return Poll(ctx, f, interval)
}
