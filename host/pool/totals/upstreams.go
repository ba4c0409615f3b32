package totals

import (
	"context"
	"maps"
	"slices"
	"time"
	"unique"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	maxCachedProxies = 200_000
	cacheLifetime    = time.Hour
	proxiesPerRead   = 1_000
)

// upstreamCache maps proxy IDs to upstreams. A proxy never changes its upstream, so the cache is
// emptied only to limit its size.
type upstreamCache struct {
	byProxy map[string]string
	started time.Time
}

func (c *upstreamCache) of(proxyID string) string {
	if proxyID == "" {
		return none
	}
	if name, ok := c.byProxy[proxyID]; ok {
		return name
	}
	return unknown
}

// learnUpstreams caches the upstreams of the proxies in the batches.
func (t *Totals) learnUpstreams(ctx context.Context, batches []*controlplanev1.OutcomeBatch) error {
	c := &t.upstreams
	if len(c.byProxy) > maxCachedProxies || time.Since(c.started) > cacheLifetime {
		*c = upstreamCache{byProxy: map[string]string{}, started: time.Now()}
	}
	missing := map[string]bool{}
	for _, b := range batches {
		for _, o := range b.Outcomes {
			if _, ok := c.byProxy[o.ProxyId]; !ok && o.ProxyId != "" {
				missing[o.ProxyId] = true
			}
		}
	}
	return t.readProxies(ctx, slices.Collect(maps.Keys(missing)), func(p *statev1.ProxyState) {
		c.byProxy[p.Id] = unique.Make(p.Upstream).Value()
	})
}

// readProxies calls found, at least once, for each of the proxies that exists.
func (t *Totals) readProxies(ctx context.Context, ids []string, found func(*statev1.ProxyState)) error {
	for some := range slices.Chunk(ids, proxiesPerRead) {
		keys := make([]string, len(some))
		for i, id := range some {
			keys[i] = t.proxyKey(id)
		}
		err := t.store.View(ctx, func(tx store.ReadTx) error {
			if _, err := tx.GetMany(keys...); err != nil {
				return err
			}
			for _, key := range keys {
				p := new(statev1.ProxyState)
				if err := corruption.LoadOrEmpty(tx, key, p); err != nil {
					return err
				}
				if p.Id != "" {
					found(p)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}
	}
	return nil
}
