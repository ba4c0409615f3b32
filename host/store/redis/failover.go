package redis

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// errLost is the result of a write that a failover dropped before it was acknowledged.
var errLost = fmt.Errorf("%w: the unconfirmed write was lost in a failover and had no effect; try again", store.ErrUnavailable)

// replaced returns an error if a finder's result shows that l's server is no longer the master.
// If the finder got no response, the server is kept.
func (l *link) replaced(found place, findErr error) error {
	switch {
	case errors.Is(findErr, errFailover):
		return findErr
	case findErr == nil && found.addr != l.addr:
		return fmt.Errorf("%w: the master has moved to %s", store.ErrUnavailable, found.addr)
	}
	return nil
}

// checkMaster drops l and returns an error if the Sentinels are replacing its server.
//
// After a planned failover, the old master accepts writes for several more seconds and then
// discards them. A write that some replica has not confirmed is therefore acknowledged only if
// the Sentinels, queried after the write, have not begun to promote one.
func (b *backend) checkMaster(l *link) error {
	s, ok := b.finder.(*sentinels)
	if !ok {
		return nil
	}
	err := l.replaced(s.findQuickly(context.Background()))
	if err != nil {
		b.lost(l, err)
	}
	return err
}

// inherits returns nil if l's server has a revision that was committed or read through origin or
// a later link, errLost if it does not, and another error if that cannot be determined.
func (l *link) inherits(origin *link, revision uint64) error {
	sameMaster := l.first == origin.first && l.runID == origin.runID
	// Each new master skips jump revisions, so a master in between leaves a trace in kept.
	nextMaster := l.first > origin.first && l.kept < origin.first-1+jump
	switch {
	case l.id != origin.id:
		return fmt.Errorf("%w: the store was adopted meanwhile", store.ErrUnavailable)
	case sameMaster:
		return nil
	case !nextMaster:
		return fmt.Errorf("%w: the master has changed more than once", store.ErrUnavailable)
	case l.skipped(revision):
		return errLost
	}
	return nil
}

// skipped reports whether l's server lacked the revision when it became the master.
func (l *link) skipped(revision uint64) bool { return l.kept < revision && revision < l.first }

// follow waits for the next link, and returns it if its server has inherited the revision.
func (b *backend) follow(ctx context.Context, origin *link, revision uint64, deadline time.Time, extra time.Duration) (*link, error) {
	l, err := b.awaitBusy(ctx, deadline, extra)
	if err != nil {
		return nil, err
	}
	return l, l.inherits(origin, revision)
}

// unconfirmed is the error of a write that may or may not outlast a failover.
func unconfirmed(cause error) error {
	return fmt.Errorf("%w: the write reached the master but is not confirmed: %w; it is safe to retry the same request", store.ErrUnknown, cause)
}
