package supply

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
)

// pruner is the optional part of Pool that sync mode needs.
type pruner interface {
	Prune(ctx context.Context, upstream string, listed []pool.Listed, grace time.Duration) error
}

var _ pruner = (*pool.Pool)(nil)

// prune removes the proxies that a source in sync mode no longer lists. A changed list takes
// effect immediately. An unchanged one may be an outdated copy, so it spares the proxies
// that another host still lists.
func (s *Supplier) prune(ctx context.Context, u *poolconfig.Upstream, listed []pool.Listed) error {
	p, ok := s.pool.(pruner)
	if !ok || !u.Source.Syncs() || len(listed) == 0 {
		return nil
	}
	ids := make([]string, len(listed))
	for i, l := range listed {
		ids[i] = pool.ProxyID(u.Name, l)
	}
	slices.Sort(ids)
	var grace time.Duration
	s.mu.Lock()
	if slices.Equal(ids, s.synced[u.Name]) {
		grace = 2*u.Source.Interval + time.Minute
	}
	s.mu.Unlock()
	if err := p.Prune(ctx, u.Name, listed, grace); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.synced[u.Name] = ids
	return nil
}

// readEarly reloads the list that should contain a missing credential, at most twice per interval.
// Another host has probably read a newer list, and is about to remove the proxies whose
// credentials this host has. The caller holds s.mu.
func (s *Supplier) readEarly(ref string) {
	rest, inline := strings.CutPrefix(ref, "list:") // see pool.InlineRef
	name, _, _ := strings.Cut(rest, "/")
	if !inline || s.config == nil || s.listed[name].IsZero() {
		return
	}
	if u, ok := s.config.Upstream(name); ok && u.Source.Syncs() && time.Since(s.reread[name]) >= u.Source.Interval/2 {
		s.reread[name] = time.Now()
		s.keeper.Refresh(name)
	}
}
