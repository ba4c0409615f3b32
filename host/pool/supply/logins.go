package supply

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/internal/notes"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/proxylist"
)

// proxyLister is the optional part of Pool that chooseLogins needs.
type proxyLister interface {
	LoginStates(ctx context.Context, upstream string) (map[string]pool.LoginState, error)
}

var _ proxyLister = (*pool.Pool)(nil)

// chooseLogins uses the notes of an entry as its login if the proxy demands authentication, or is
// already in the pool with that login. pending reports that a first check may change the result.
func (s *Supplier) chooseLogins(ctx context.Context, u *poolconfig.Upstream, entries []proxylist.Entry) (chosen []proxylist.Entry, pending bool, err error) {
	lister, ok := s.pool.(proxyLister)
	if !ok || s.o.Key.IsZero() || !slices.ContainsFunc(entries, func(e proxylist.Entry) bool { return notes.Logins(e) != nil }) {
		return entries, false, nil
	}
	stored, err := lister.LoginStates(ctx, u.Name)
	chosen = make([]proxylist.Entry, 0, len(entries))
	for _, e := range entries {
		plain, known := stored[pool.ProxyID(u.Name, pool.Listed{Protocol: protocolOf(u, e), Host: e.Host, Port: e.Port})]
		if plain.State == ownership.Available || plain.State == ownership.Extracted {
			chosen = append(chosen, e)
			continue
		}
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
		if withLogin != nil && (inUse || plain.AuthFailed) {
			chosen = append(chosen, withLogin...)
			continue
		}
		chosen = append(chosen, e)
		unchecked := !known || plain.State == ownership.New || plain.State == ownership.Expired
		pending = pending || withLogin != nil && unchecked
	}
	return chosen, pending, err
}

// accepted reports whether a proxy is in the pool and has not rejected its login.
func accepted(p pool.LoginState) bool {
	return p != pool.LoginState{} && p.State != ownership.Expired && !p.AuthFailed
}
