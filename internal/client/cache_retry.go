package client

import (
	"context"
	"sync"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

// cacheWriter writes one file of the disk cache, and repeats a write that has failed. The previous
// file may have been deleted, so the process could otherwise not restart without a host.
type cacheWriter struct {
	mu     sync.Mutex
	failed func() error // the latest write, unless it has succeeded
}

func (w *cacheWriter) write(save func() error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.failed = nil
	err := save()
	if err != nil {
		w.failed = save
	}
	return err
}

func (w *cacheWriter) retry(ctx context.Context) {
	for backoff.Sleep(ctx, restoreEvery) == nil {
		w.mu.Lock()
		if w.failed != nil && w.failed() == nil {
			w.failed = nil
		}
		w.mu.Unlock()
	}
}
