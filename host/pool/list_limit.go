package pool

import (
	"context"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

// room rejects a list that does not fit into an upstream.
func (p *Pool) room(ctx context.Context, upstream string, listed []Listed) error {
	ids := make([]string, len(listed))
	for i, l := range listed {
		ids[i] = ProxyID(upstream, l)
	}
	return p.o.Store.View(ctx, func(tx store.ReadTx) error {
		stored, err := tx.Scan(proxiesIndex(upstream), 0, store.MaxScore, 0)
		if err != nil {
			return err
		}
		return checkLimits(upstream, stored, ids, tx.Now().UnixMilli())
	})
}

// checkLimits returns an error if listing ids would exceed an upstream's limits. stored is
// its index by expiry. Expired proxies have a separate limit, so that a full list can be
// replaced before the old one is deleted.
func checkLimits(upstream string, stored []store.Entry, ids []string, now int64) error {
	listed := make(map[string]bool, len(ids))
	for _, id := range ids {
		listed[id] = true
	}
	live, all := len(listed), len(listed)
	for _, e := range stored {
		if listed[e.Member] {
			continue
		}
		if all++; int64(e.Score) > now {
			live++
		}
	}
	switch {
	case live > limits.ProxiesPerUpstream:
		return refusal.New(refusal.Exhausted, "upstream %s would have %d proxies (maximum %d); split them across upstreams", upstream, live, limits.ProxiesPerUpstream)
	case all > limits.StoredProxiesPerUpstream:
		return refusal.New(refusal.Exhausted, "upstream %s would have %d proxies including expired ones (maximum %d); those are deleted after a minute", upstream, all, limits.StoredProxiesPerUpstream)
	}
	return nil
}
