package snapshot

import (
	"bytes"
	"cmp"
	"context"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// A viewSource is a Source whose snapshots can have views.
type viewSource interface {
	// SharedKey names a record whose change moves the head of every name.
	SharedKey() string
	// Renew makes a new version of a name.
	Renew(ctx context.Context, name string) error
}

// publishViews encodes the views of next, which replaces cur.
func (fd *feed) publishViews(next, cur *published) error {
	if len(next.built.Views) == 0 {
		return nil
	}
	next.views = make(map[string]*published, len(next.built.Views))
	for name, built := range next.built.Views {
		view, err := publish(built, fd.feeds.basesOf(cur.view(name)), fd.feeds.metrics)
		if err != nil {
			return err
		}
		next.views[name] = view
	}
	return nil
}

// selectView returns what this watcher gets of a version, and the view's name if it is one.
func (s *Subscription) selectView(p *published) (*published, string) {
	if s.choose == nil || len(p.views) == 0 {
		return p, ""
	}
	name := s.choose(p.built)
	if view := p.views[name]; view != nil {
		return view, name
	}
	return p, ""
}

// leaveOtherView makes a new version for a client that has the current one in another view, as
// after a restart from its disk cache. Clients reject a second checksum for one version, so it
// would otherwise keep that view until the next change.
func (s *Subscription) leaveOtherView(ctx context.Context, cur *published) (*published, error) {
	fd := s.feed
	source, hasViews := fd.feeds.o.Source.(viewSource)
	hasVersion := s.last == cur.built.Version && len(s.lastChecksum) > 0
	if !hasViews || !hasVersion {
		return cur, nil
	}
	if selected, _ := s.selectView(cur); bytes.Equal(s.lastChecksum, selected.built.Checksum) {
		return cur, nil
	}
	if len(cur.views) == 0 { // two restores of one backup can give one version different contents
		next, err := s.overtake(ctx, cur)
		return cmp.Or(next, cur), err
	}
	if err := source.Renew(ctx, fd.name); err != nil {
		return nil, err
	}
	return fd.await(ctx, cur, s.last+1)
}

// followShared wakes every feed when the source's shared record changes.
func (f *Feeds) followShared() {
	source, hasViews := f.o.Source.(viewSource)
	if !hasViews {
		return
	}
	changed := f.o.Store.Watch(f.ctx, source.SharedKey())
	var seen uint64
	for open := true; open; {
		var record store.Record
		var retry <-chan time.Time
		err := f.o.Store.View(f.ctx, func(tx store.ReadTx) (err error) {
			record, err = tx.Get(source.SharedKey())
			return err
		})
		if err != nil {
			retry = time.After(4 * f.o.Retry)
		} else if record.Version != seen {
			seen = record.Version
			f.hurryAll()
		}
		select {
		case _, open = <-changed:
		case <-retry:
		case <-f.ctx.Done():
			return
		}
	}
}

func (f *Feeds) hurryAll() {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, fd := range f.feeds {
		fd.hurry()
	}
}
