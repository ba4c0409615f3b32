package rules

import (
	"context"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// yieldToEarlierRelease handles an upgrade after going back. If a release that keeps no copy has
// restored the store since the copy was current, admins have worked with the store's rules since,
// so these replace the copy's. Revocations stay.
func (k *Keeper) yieldToEarlierRelease(ctx context.Context, keys []string) error {
	var since time.Time
	err := k.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		since, err = k.o.Cluster.RestoredByEarlierRelease(tx)
		return err
	})
	currentMS, _ := k.o.Copy.current()
	// A time in the future is from a store's clock that was ahead, and orders nothing.
	if err != nil || since.UnixMilli() <= currentMS || since.After(time.Now()) {
		return err
	}
	all, err := compareAll(ctx, k.o.Store, k.o.Kinds, k.o.Copy, keys)
	for _, c := range all {
		kind, _ := k.o.Kinds.of(c.key)
		for _, rule := range c.lost {
			if kind.Revokes || rule.ChangedMs >= since.UnixMilli() {
				continue
			}
			k.o.Logger.Warn("dropped a rule from this host's copy, because an earlier release has run on the store since", "rule", k.o.Kinds.describe(c.key, rule))
			k.o.Copy.Add(c.key, []*Rule{newRule(rule.Name, find(c.found, rule.Name).GetValue(), since.UnixMilli())})
		}
	}
	return err
}
