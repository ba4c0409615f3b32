package supply

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/internal/notes"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// proxyLister is the optional part of Pool that chooseLogins needs.
type proxyLister interface {
	ListProxies(context.Context, *controlplanev1.ListProxiesRequest) (*controlplanev1.ListProxiesResponse, error)
}

// chooseLogins uses the notes of an entry as its login if the proxy demands authentication, or is
// already in the pool with that login. pending reports that a first check may change the result.
func (s *Supplier) chooseLogins(ctx context.Context, u *poolconfig.Upstream, entries []proxylist.Entry) (chosen []proxylist.Entry, pending bool, err error) {
	lister, ok := s.pool.(proxyLister)
	if !ok || s.o.Key.IsZero() || !slices.ContainsFunc(entries, func(e proxylist.Entry) bool { return notes.Logins(e) != nil }) {
		return entries, false, nil
	}
	stored, err := storedProxies(ctx, lister, u.Name)
	for _, e := range entries {
		var withLogin []proxylist.Entry
		inUse, seen := false, map[string]bool{}
		for _, login := range notes.Logins(e) {
			candidate := e
			candidate.Credential = login
			id, idWithPassword := s.possibleIDs(u, candidate)
			if !seen[idWithPassword] {
				withLogin, seen[idWithPassword] = append(withLogin, candidate), true
			}
			inUse = inUse || accepted(stored[id]) || accepted(stored[idWithPassword])
		}
		plain := stored[pool.ProxyID(u.Name, pool.Listed{Protocol: protocolOf(u, e), Host: e.Host, Port: e.Port})]
		works := plain.GetState() == ownership.Available || plain.GetState() == ownership.Extracted
		if withLogin != nil && !works && (inUse || plain.GetAuthFailed()) {
			chosen = append(chosen, withLogin...)
			continue
		}
		chosen = append(chosen, e)
		pending = pending || withLogin != nil && (plain == nil || plain.State == ownership.New || plain.State == ownership.Expired)
	}
	return chosen, pending, err
}

// accepted reports whether a proxy is in the pool and has not rejected its login.
func accepted(p *controlplanev1.ProxyStatus) bool {
	return p != nil && p.State != ownership.Expired && (!p.AuthFailed || p.State == ownership.Available)
}

// storedProxies returns an upstream's proxies by ID.
func storedProxies(ctx context.Context, lister proxyLister, upstream string) (map[string]*controlplanev1.ProxyStatus, error) {
	stored := map[string]*controlplanev1.ProxyStatus{}
	req := &controlplanev1.ListProxiesRequest{Upstream: upstream, PageSize: limits.ProxyPage}
	for {
		page, err := lister.ListProxies(ctx, req)
		for _, p := range page.GetProxies() {
			stored[p.Proxy.ProxyId] = p
		}
		if req.PageToken = page.GetNextPageToken(); err != nil || req.PageToken == "" {
			return stored, err
		}
	}
}
