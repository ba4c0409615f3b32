package snapshot

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// overtakeRetry is how often Overtake is called for a watcher that it has declined. Such a watcher keeps
// its stream, and an admin may accept the loss at any time.
const overtakeRetry = 2 * time.Second

// overtake publishes a version above the watcher's, which the store has lost. It returns nil if the store
// may not follow the watcher, and cur if the name does not exist.
func (s *Subscription) overtake(ctx context.Context, cur *published) (*published, error) {
	fd, f := s.feed, s.feed.feeds
	source, canRenew := f.o.Source.(viewSource)
	if !canRenew || f.o.Overtake == nil {
		return nil, nil
	}
	_, before, err := fd.peek(ctx)
	if err != nil {
		return nil, err
	}
	if accepted, err := f.o.Overtake(ctx, s.last); err != nil || !accepted {
		return nil, err
	}
	if before < s.last {
		if err := f.noteSkip(ctx, before); err != nil {
			return nil, err
		}
	}
	if err := s.waitForLost(ctx); err != nil {
		return nil, err
	}
	if err := source.Renew(ctx, fd.name); err != nil {
		return nil, fmt.Errorf("republish after the store lost data: %w", err)
	}
	head, _, err := fd.peek(ctx)
	if err != nil || head.Version <= s.last {
		return cur, err
	}
	return fd.await(ctx, cur, head.Version)
}

// noteSkip gives the grace for lost versions to every watcher of those that the store has just skipped.
func (f *Feeds) noteSkip(ctx context.Context, from uint64) error {
	var to uint64
	err := f.o.Store.View(ctx, func(tx store.ReadTx) error {
		to = tx.Revision()
		return nil
	})
	f.gapMu.Lock()
	defer f.gapMu.Unlock()
	f.skipped = Gap{After: cmp.Or(f.skipped.After, from), Before: max(f.skipped.Before, to)}
	return err
}

// retryOvertake fires when it is time to call overtake again. It is nil for any other watcher.
func (s *Subscription) retryOvertake() <-chan time.Time {
	if !s.ahead || s.seen > s.last {
		return nil
	}
	return time.After(overtakeRetry)
}
