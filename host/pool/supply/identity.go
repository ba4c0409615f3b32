package supply

import (
	"context"

	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/proxylist"
	"github.com/dodona-project/dodona/host/pool/secret"
)

// proxyIDs returns the ID of each entry with inline credentials, and "" for the others.
//
// An ID normally covers the address and username, so that it survives a password change.
// Lines that differ only in the password are separate proxies, and their IDs cover the
// password too. A stored credential keeps its ID when such lines are added or removed.
func (s *Supplier) proxyIDs(ctx context.Context, u *poolconfig.Upstream, entries []proxylist.Entry) ([]string, error) {
	ids, withPassword := make([]string, len(entries)), make([]string, len(entries))
	lines := map[string]int{}
	var refs []string
	for i, e := range entries {
		if !e.Credential.IsZero() && !s.o.Key.IsZero() {
			ids[i], withPassword[i] = s.possibleIDs(u, e)
			lines[ids[i]]++
			refs = append(refs, pool.InlineRef(u.Name, ids[i]), pool.InlineRef(u.Name, withPassword[i]))
		}
	}
	stored := map[string]secret.Digest{}
	versions, err := s.pool.Settle(ctx, refs, func(ref string, v secret.Version) secret.Version {
		stored[ref] = v.Digest
		return v // only reads
	})
	if err != nil {
		return nil, err
	}
	for i, id := range ids {
		if id == "" || stored[pool.InlineRef(u.Name, id)] == s.o.Key.Digest(entries[i].Credential) {
			continue
		}
		if lines[id] > 1 || versions[pool.InlineRef(u.Name, withPassword[i])] != 0 {
			ids[i] = withPassword[i]
		}
	}
	return ids, nil
}

func (s *Supplier) possibleIDs(u *poolconfig.Upstream, e proxylist.Entry) (id, withPassword string) {
	protocol, c := protocolOf(u, e).String(), e.Credential
	return s.o.Key.ProxyID(u.Name, protocol, e.Host, e.Port, c.Username()),
		s.o.Key.ProxyID(u.Name, protocol, e.Host, e.Port, c.Username()+"\n"+c.Password())
}
