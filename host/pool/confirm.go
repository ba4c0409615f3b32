package pool

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// MaxExpiryLag is how much earlier a proxy's stored expiry can be than the one that the last
// read of its list gave it.
const MaxExpiryLag = 15 * time.Minute

const confirmedIndex = "pool/confirmed" // upstreams, by when their confirmation must be applied

func confirmedKey(upstream string) string { return confirmedIndex + "/" + upstream }

// Confirmations renews the proxies of an unchanged list with one write.
//
// [Pool.List] gives all proxies of a list the same listed_ms. A confirmation records that the
// source still had exactly those proxies at a later time. It is applied to them when the list
// changes or the allowed lag is over, so they expire a ttl after the last good read, even if the
// host that made the read has stopped.
//
// Hosts with different lists, and hosts that do not confirm, overwrite listed_ms. The others
// then list their proxies at every read, which keeps [Pool.Prune] from removing them.
type Confirmations struct{ pool *Pool }

// Confirmations returns the pool's confirmations.
func (p *Pool) Confirmations() Confirmations { return Confirmations{p} }

// expiryLag returns how long an upstream's proxies may go without a write. A gateway that loses
// its hosts at the end of that time must not reach a stored expiry while it may still serve.
func expiryLag(have *published, u *poolconfig.Upstream) time.Duration {
	outage := have.times.MaxStaleAge + have.times.SafetyMargin
	if u.Shared {
		outage += have.config.Allocation.OutageGrace
	}
	return min(MaxExpiryLag, u.TTL/20, u.TTL-outage)
}

// Confirm has the effect of List and Prune for a list, by proxy ID, that they have already
// taken. It returns the proxies' listed_ms, or 0 if the caller must call those two instead.
func (c Confirmations) Confirm(ctx context.Context, upstream string, listed map[string]Listed) (listedMs int64, err error) {
	all, err := c.pool.inventory.read(ctx)
	if err != nil {
		return 0, err
	}
	var check listCheck
	if err := c.pool.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		listedMs = 0
		have, err := c.pool.inForce(tx)
		if err != nil {
			return err
		}
		u, ok := have.config.Upstream(upstream)
		if !ok {
			return nil
		}
		check = listCheck{upstream: u, now: tx.Now().UnixMilli(), margin: have.times.SafetyMargin.Milliseconds()}
		if !check.compare(listed, all[upstream]) {
			return nil
		}
		due := check.listedMs + expiryLag(have, u).Milliseconds()
		nextRead := check.now + (u.Source.Interval * 11 / 10).Milliseconds() // with jitter
		if nextRead >= due || check.now < check.listedMs {
			return nil
		}
		old, next := new(statev1.ListConfirmation), &statev1.ListConfirmation{ListedMs: check.listedMs, ConfirmedMs: check.now, TtlMs: u.TTL.Milliseconds()}
		if err := corruption.LoadOrEmpty(tx, confirmedKey(upstream), old); err != nil {
			return err
		}
		if old.ListedMs != 0 && (old.ListedMs != next.ListedMs || old.TtlMs != next.TtlMs) {
			return nil // List applies it
		}
		listedMs = check.listedMs
		return errors.Join(store.Save(tx, confirmedKey(upstream), next), tx.IndexPut(confirmedIndex, upstream, uint64(due)))
	}); err != nil || listedMs == 0 {
		return 0, err
	}
	if _, _, err := c.pool.listAt(ctx, upstream, check.outdated, 0, time.UnixMilli(listedMs), nil); err != nil {
		return 0, err
	}
	return listedMs, nil
}

// listCheck compares a list with its upstream's proxies.
type listCheck struct {
	upstream    *poolconfig.Upstream
	now, margin int64

	listedMs int64    // of every live proxy of the list
	outdated []Listed // removed, evicted or changed since then
}

// compare reports whether a confirmation would cover the list's proxies and no others.
func (c *listCheck) compare(listed map[string]Listed, proxies []*statev1.ProxyState) bool {
	var others []*statev1.ProxyState
	stored := 0
	for _, s := range proxies {
		l, ok := listed[s.Id]
		if !ok {
			others = append(others, s)
			continue
		}
		stored++
		if !c.add(l, s) {
			return false
		}
	}
	if stored < len(listed) {
		missing := maps.Clone(listed)
		for _, s := range proxies {
			delete(missing, s.Id)
		}
		c.outdated = slices.AppendSeq(c.outdated, maps.Values(missing))
	}
	return c.listedMs != 0 && !slices.ContainsFunc(others, c.conflicts)
}

// add returns false if the proxy rules a confirmation out.
func (c *listCheck) add(l Listed, s *statev1.ProxyState) bool {
	capped := !l.Expires.IsZero()
	switch {
	case s.State == ownership.Extracted:
		return true
	case s.State == ownership.Expired:
		if !capped || l.Expires.UnixMilli()-c.now > c.margin {
			c.outdated = append(c.outdated, l)
		}
		return true
	case s.ListedMs == 0 || c.listedMs != 0 && s.ListedMs != c.listedMs:
		return false
	}
	c.listedMs = s.ListedMs
	ttl := c.upstream.TTL.Milliseconds()
	expires := s.ListedMs + ttl
	if capped {
		end := l.Expires.UnixMilli()
		if expires <= end && end < c.now+ttl { // the store does not have this cap
			return false
		}
		expires = min(expires, end)
	}
	if s.ExpiresMs < expires || s.UnlistedMs != 0 || !l.describes(s) {
		c.outdated = append(c.outdated, l)
	}
	return true
}

// conflicts reports whether a proxy that is not in the list would be confirmed with it, or is
// one for Prune.
func (c *listCheck) conflicts(s *statev1.ProxyState) bool {
	if !fromSource(s) || s.ExpiresMs <= c.now {
		return false
	}
	return s.ListedMs == c.listedMs || c.upstream.Source.Syncs() && s.ImportedUntilMs <= c.now
}

// applyDue applies the confirmations whose lists have not been written in time, because their
// source fails or is not read any more.
func (c Confirmations) applyDue(ctx context.Context) error {
	var due []store.Entry
	err := c.pool.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		due, err = tx.Scan(confirmedIndex, 0, uint64(tx.Now().UnixMilli()), 0)
		return err
	})
	for _, e := range due {
		err = errors.Join(err, c.apply(ctx, e.Member))
	}
	return err
}

// apply writes an upstream's confirmation to the proxies that it still covers, and deletes it.
func (c Confirmations) apply(ctx context.Context, upstream string) error {
	var confirmed *statev1.ListConfirmation
	var lagging []store.Entry
	if err := c.pool.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		confirmed, lagging = new(statev1.ListConfirmation), nil
		if err := corruption.LoadOrEmpty(tx, confirmedKey(upstream), confirmed); err != nil || confirmed.ListedMs == 0 {
			return err
		}
		lagging, err = tx.Scan(proxiesIndex(upstream), 0, uint64(confirmed.ConfirmedMs+confirmed.TtlMs), 0)
		return err
	}); err != nil {
		return err
	}
	for some := range slices.Chunk(lagging, listAtOnce) {
		if err := c.pool.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error { return renew(tx, some, confirmed) }); err != nil {
			return err
		}
	}
	return c.pool.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		current := new(statev1.ListConfirmation)
		if err := corruption.LoadOrEmpty(tx, confirmedKey(upstream), current); err != nil || current.ConfirmedMs != confirmed.ConfirmedMs {
			return err // a later one is applied in its turn
		}
		return errors.Join(tx.Delete(confirmedKey(upstream)), tx.IndexDelete(confirmedIndex, upstream))
	})
}

func renew(tx store.Tx, entries []store.Entry, confirmed *statev1.ListConfirmation) error {
	proxies, err := loadProxies(tx, entries)
	if err != nil {
		return err
	}
	for _, s := range proxies {
		if s.ListedMs != confirmed.ListedMs || !fromSource(s) || deferred(s) {
			continue
		}
		old := clone(s)
		s.ListedMs = confirmed.ConfirmedMs
		if s.ExpiresMs >= confirmed.ListedMs+confirmed.TtlMs { // otherwise its list has set an earlier end
			expires := confirmed.ConfirmedMs + confirmed.TtlMs
			ownership.Refresh(s, expires, expires-(s.ExpiresMs-s.UsableMs))
		}
		if err := saveProxy(tx, old, s); err != nil {
			return err
		}
		if s.Owner != "" {
			if err := touch(tx, s.Owner); err != nil {
				return err
			}
		}
	}
	return nil
}
