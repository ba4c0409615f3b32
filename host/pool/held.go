package pool

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
)

// releaseHeld frees the slots of full workers from expired proxies that they no longer use.
// Otherwise a replaced list would leave a worker without proxies until those are deleted.
func (p *Pool) releaseHeld(ctx context.Context, c *census, proxies stock) error {
	full := map[string]*crew{}
	for _, w := range c.workers {
		if holder := c.holders[w.ID]; holder != nil && w.Slots == 0 {
			full[w.ID] = holder
		}
	}
	if len(full) == 0 {
		return nil
	}
	var unused []store.Entry
	for _, list := range proxies {
		for _, s := range list {
			if holder := full[s.Holder]; holder != nil && holder.counter(s.Id).Uses() == 0 && ownership.Unused(holder.sent, holder.runtime, s.Id, s.HeldEpoch) {
				unused = append(unused, store.Entry{Member: s.Id})
			}
		}
	}
	for entries := range slices.Chunk(unused, batch) {
		if err := p.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error { return releaseUnused(tx, entries) }); err != nil {
			return err
		}
	}
	return nil
}

func releaseUnused(tx store.Tx, entries []store.Entry) error {
	proxies, err := loadProxies(tx, entries)
	if err != nil {
		return err
	}
	crews, err := loadUsers(tx, proxies)
	if err != nil {
		return err
	}
	for _, s := range proxies {
		if holder := crews[s.Holder]; holder == nil || !ownership.Unused(holder.sent, holder.runtime, s.Id, s.HeldEpoch) {
			continue
		}
		old := clone(s)
		ownership.LetGo(s, s.Holder)
		if err := saveProxy(tx, old, s); err != nil {
			return err
		}
	}
	return nil
}
