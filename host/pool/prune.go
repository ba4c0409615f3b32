package pool

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
)

const (
	maxDeferral = time.Minute     // of the removal of a proxy that its source no longer lists
	relistDelay = 5 * time.Second // for a list that did not fit to be listed again
	loginDelay  = 2 * time.Second // for other hosts to read the credentials in a new list
)

// Prune removes the proxies that came from an upstream's source and are not in listed,
// unless some host has listed them within grace. Imported and extracted proxies are kept.
// If a worker would be left without a proxy until new ones are admitted, [Pool.Run] removes
// its proxies at that point, or after a minute.
func (p *Pool) Prune(ctx context.Context, upstream string, listed []Listed, grace time.Duration) error {
	all, err := p.inventory.read(ctx)
	if err != nil {
		return err
	}
	keep := make(map[string]bool, len(listed))
	for _, l := range listed {
		keep[ProxyID(upstream, l)] = true
	}
	stored := 0
	for _, s := range all[upstream] {
		if keep[s.Id] {
			stored++
		}
	}
	return p.prune(ctx, upstream, all[upstream], stored < len(keep), func(s *statev1.ProxyState, now int64) bool {
		spared := s.ImportedUntilMs > now || grace > 0 && s.ListedMs > now-grace.Milliseconds()
		return deferred(s) || !keep[s.Id] && fromSource(s) && !spared
	})
}

// pruneDeferred completes the deferred removals that are due, whichever host deferred them.
func (p *Pool) pruneDeferred(ctx context.Context) error {
	all, err := p.inventory.read(ctx)
	for upstream, proxies := range all {
		if slices.ContainsFunc(proxies, deferred) {
			err = cmp.Or(err, p.prune(ctx, upstream, proxies, false, func(s *statev1.ProxyState, _ int64) bool { return deferred(s) }))
		}
	}
	return err
}

// fromSource reports whether a proxy is in the pool because its source listed it. A stored
// record may lack listed_ms, but only a source can supply inline credentials.
func fromSource(s *statev1.ProxyState) bool {
	return s.State != ownership.Expired && s.State != ownership.Extracted &&
		(s.ListedMs != 0 || strings.HasPrefix(s.SecretRef, inlinePrefix(s.Upstream)))
}

// deferred reports whether a proxy remains only until it is replaced. A stored unlisted_ms is void
// if the proxy has been listed since.
func deferred(s *statev1.ProxyState) bool {
	return s.UnlistedMs != 0 && s.UnlistedMs >= s.ListedMs && fromSource(s)
}

// prune removes an upstream's unlisted proxies, or defers their removal. incomplete means that
// part of the list is not stored yet.
func (p *Pool) prune(ctx context.Context, upstream string, proxies []*statev1.ProxyState, incomplete bool, unlisted func(s *statev1.ProxyState, now int64) bool) error {
	t := turnover{incomplete: incomplete}
	if err := p.o.Store.View(ctx, func(tx store.ReadTx) error {
		have, err := p.lookUp(tx)
		t.now, t.shared = tx.Now().UnixMilli(), have != nil && have.shared[upstream]
		return err
	}); err != nil {
		return err
	}
	for _, s := range proxies {
		if unlisted(s, t.now) {
			t.leaving = append(t.leaving, s)
		} else {
			t.staying = append(t.staying, s)
		}
	}
	needed := t.needed(p.o.MaxCounters / 4)
	var changes []store.Entry
	for _, s := range t.leaving {
		if !needed[s.Id] || !deferred(s) {
			changes = append(changes, store.Entry{Member: s.Id})
		}
	}
	for entries := range slices.Chunk(changes, batch) {
		if err := p.o.Store.Update(ctx, store.Hard, func(tx store.Tx) error {
			current, err := loadProxies(tx, entries)
			if err != nil {
				return err
			}
			return unlist(tx, slices.DeleteFunc(current, func(s *statev1.ProxyState) bool { return !unlisted(s, t.now) }), needed)
		}); err != nil {
			return err
		}
	}
	return nil
}

func unlist(tx store.Tx, proxies []*statev1.ProxyState, needed map[string]bool) error {
	now := tx.Now().UnixMilli()
	var expired []*statev1.ProxyState
	for _, s := range proxies {
		old := clone(s)
		switch {
		case s.State == ownership.Disabled: // stays disabled if listed again; expires if enabled
			s.UsableMs, s.ExpiresMs, s.UnlistedMs = min(s.UsableMs, now), min(s.ExpiresMs, now), 0
		case needed[s.Id]:
			s.UnlistedMs = max(now, s.ListedMs)
			if s.Owner != "" {
				if err := touch(tx, s.Owner); err != nil {
					return err
				}
			}
		default:
			expired = append(expired, s)
		}
		if err := saveProxy(tx, old, s); err != nil {
			return err
		}
	}
	return expireProxies(tx, expired, "no longer listed by its source")
}

// turnover is an upstream whose list has changed.
type turnover struct {
	now                int64
	shared, incomplete bool
	leaving, staying   []*statev1.ProxyState
}

// user returns the worker that uses a proxy: "*" for all, or "" for none.
func (t *turnover) user(s *statev1.ProxyState) string {
	if t.shared {
		return "*"
	}
	return s.Owner
}

// supplied returns the workers that have a replacement, and whether others can expect one.
// Snapshots are atomic, so one that lacks a removed proxy has those that were assigned before.
func (t *turnover) supplied() (workers map[string]bool, expected bool) {
	workers, expected = map[string]bool{}, t.incomplete
	first := slices.IndexFunc(t.leaving, deferred)
	if first >= 0 && t.now < t.leaving[first].UnlistedMs+relistDelay.Milliseconds() {
		expected = true
	}
	for _, s := range t.staying {
		switch user := t.user(s); {
		case t.now >= s.UsableMs:
		case s.State != ownership.Available:
			expected = expected || s.State == ownership.New
		case user == "" || workers[user]: // it can be assigned or rebalanced
			expected = true
		case len(s.DeniedRoutings) > 0 && s.LastError == "": // a first URL check is running
			expected = true
		case first >= 0 && s.SecretRef == InlineRef(s.Upstream, s.Id) && t.now < s.CheckedMs+loginDelay.Milliseconds():
			expected = true
		case len(s.DeniedRoutings) == 0:
			workers[user] = true
		}
	}
	return workers, expected
}

// needed returns the leaving proxies that workers still depend on. It divides limit between the
// workers, so that a full upstream or worker has space for the replacements.
func (t *turnover) needed(limit int) map[string]bool {
	supplied, expected := t.supplied()
	byUser := map[string][]*statev1.ProxyState{}
	for _, s := range t.leaving {
		overdue := deferred(s) && t.now >= s.UnlistedMs+maxDeferral.Milliseconds()
		if user := t.user(s); expected && user != "" && !supplied[user] && usable(s, t.now) && !overdue {
			byUser[user] = append(byUser[user], s)
		}
	}
	needed := map[string]bool{}
	for _, proxies := range byUser {
		slices.SortStableFunc(proxies, func(a, b *statev1.ProxyState) int { return cmp.Compare(a.State, b.State) }) // AVAILABLE first
		for _, s := range proxies[:min(len(proxies), max(limit/len(byUser), 1))] {
			needed[s.Id] = true
		}
	}
	return needed
}
