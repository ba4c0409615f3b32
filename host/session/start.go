package session

import (
	"context"
	"fmt"
	"maps"
	"slices"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// Start remembers the leases that this host has served before and freezes their
// removal until enough of their clients are back, here or at another host. It is
// called once, before the first registration.
func (r *Registry) Start(ctx context.Context) error {
	scopes := make(map[string][]string)
	var now int64
	err := r.store.View(ctx, func(tx store.ReadTx) error {
		clear(scopes)
		now = tx.Now().UnixMilli()
		r.startRevision.Store(tx.Revision())
		r.startedMs.Store(now)
		seen := make(map[string]bool)
		for from := uint64(0); ; {
			entries, err := tx.Scan(leaseIndex, from, store.MaxScore, store.MaxScan)
			if err != nil {
				return err
			}
			fresh := 0
			for _, e := range entries {
				if seen[e.Member] {
					continue
				}
				seen[e.Member] = true
				fresh++
				if n, ok := parseMember(e.Member); ok && n.plane == r.name {
					scopes[n.scope] = append(scopes[n.scope], n.id)
				}
			}
			if len(entries) < store.MaxScan || fresh == 0 {
				return nil
			}
			from = entries[len(entries)-1].Score
		}
	})
	if err != nil {
		return fmt.Errorf("session: start: %w", err)
	}
	if err := eachScope(slices.Sorted(maps.Keys(scopes)), func(scope string) error {
		return r.remember(ctx, scope, scopes[scope])
	}); err != nil {
		return fmt.Errorf("session: start: %w", err)
	}
	r.first.Store(r.store.Info().First)
	r.see(now)
	r.started.Store(true)
	return nil
}

func (r *Registry) remember(ctx context.Context, scope string, ids []string) error {
	return r.store.Update(ctx, store.Soft, func(tx store.Tx) error {
		leases, err := r.leases(tx, scope, ids)
		if err != nil {
			return err
		}
		if r.shared {
			// What others serve goes on, and what nobody serves any more ends as
			// anything does that misses its heartbeats.
			leases = slices.DeleteFunc(leases, func(l *statev1.Lease) bool { return l.GetHost() != r.host })
		}
		if len(leases) == 0 {
			return nil
		}
		fresh := uint32(0)
		for _, l := range leases {
			if !l.Remembered {
				fresh++
			}
			// The real deadline of a deferred renewal is lost; this is its upper bound.
			l.DeadlineMs = min(l.DeadlineMs, tx.Now().Add(r.rules.TTL()).UnixMilli())
			l.Remembered, l.Detached = true, true
			if err := saveLease(tx, l); err != nil {
				return err
			}
		}
		now, total := tx.Now(), uint32(len(leases))
		counts := &statev1.LeaseScope{Leases: total, Remembered: total}
		f := &statev1.Freeze{
			Reason: FreezeRestart, Remembered: total,
			SinceMs: now.UnixMilli(), UntilMs: now.Add(r.rules.Restart).UnixMilli(),
		}
		if r.shared {
			if err := r.join(tx, scope, fresh, counts, f); err != nil {
				return err
			}
		}
		if err := saveScope(tx, r.name, scope, counts); err != nil {
			return err
		}
		return saveFreeze(tx, r.name, scope, f)
	})
}

// join adds a start of this host, with fresh leases that nobody waits for yet, to
// what other hosts have written of the scope: theirs go on to count, and a freeze
// that holds now is not made shorter.
func (r *Registry) join(tx store.Tx, scope string, fresh uint32, counts *statev1.LeaseScope, f *statev1.Freeze) error {
	had := new(statev1.LeaseScope)
	if _, err := store.Load(tx, scopeKey(r.name, scope), had); err != nil {
		return err
	}
	before, err := loadFreeze(tx, r.name, scope)
	if err != nil {
		return err
	}
	counts.Leases = max(had.GetLeases(), counts.GetLeases())
	counts.Remembered = had.GetRemembered() + fresh
	counts.EndedMs = had.GetEndedMs()
	f.Remembered = counts.Remembered
	if active(before, f.SinceMs) {
		f.UntilMs = max(f.UntilMs, before.UntilMs)
	}
	return nil
}
