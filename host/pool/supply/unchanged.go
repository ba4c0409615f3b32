package supply

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/host/pool/source"
)

// confirmer is the optional part of Pool that makes an unchanged list cheap.
type confirmer interface {
	Confirmations() pool.Confirmations
}

var _ confirmer = (*pool.Pool)(nil)

// taken is a list as this host last gave it to the pool.
type taken struct {
	config  *poolconfig.Config
	list    *source.List
	entries []proxylist.Entry // with the chosen logins
	ids     []string          // of entries; see proxyIDs
	listed  map[string]pool.Listed

	// Of the listing for which the credentials were last compared with the store. A host that
	// changes one of them also lists the proxies again.
	listedMs int64
}

// confirm renews a list that has not changed since the pool took it, and reports whether it did.
// The caller holds s.taking.
func (s *Supplier) confirm(ctx context.Context, c *poolconfig.Config, u *poolconfig.Upstream, list *source.List, entries []proxylist.Entry) bool {
	s.mu.Lock()
	last, failed := s.taken[u.Name], s.failed[u.Name]
	s.mu.Unlock()
	p, ok := s.pool.(confirmer)
	if !ok || failed || last == nil {
		return false
	}
	if last.config != c || !list.SameEntries(last.list) || !slices.Equal(entries, last.entries) {
		return false
	}
	listedMs, err := p.Confirmations().Confirm(ctx, u.Name, last.listed)
	if err != nil || listedMs == 0 {
		return false // listing reports the error, if it persists
	}
	if listedMs != last.listedMs {
		s.clearProblem(u.Name)
		if _, found := s.entries(u, entries, last.ids); !s.settle(ctx, found) {
			return false
		}
		last.listedMs = listedMs
	}
	return true
}
