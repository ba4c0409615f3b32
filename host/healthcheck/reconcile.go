package healthcheck

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"hash/maphash"
	"maps"
	"slices"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
)

// reconcileBatch limits the tasks per transaction, so that a large import does not
// block the write queue.
const reconcileBatch = 250

var (
	fingerprintSeed = maphash.MakeSeed()
	errProbeChanged = errors.New("the probe changed during reconciliation")
)

// scopeDiff is the difference between a scope's targets and its tasks.
type scopeDiff struct {
	how     Scope
	state   syncState
	targets []Target
	changed []Target // new, or different since the last reconciliation
	removed []string
}

// diff compares without reading any task record. With all, every target counts as changed.
func (b *Broker) diff(tx store.ReadTx, g group, all bool) (d scopeDiff, err error) {
	plane := b.o.Planes[g.plane]
	if d.how, err = plane.Scope(tx, g.scope); err != nil {
		return d, err
	}
	tasks, scanErr := tx.Scan(g.key(), 0, 0, 0) // shares a round trip with the targets
	if d.how.Probe != "" {
		d.targets, err = plane.Targets(tx, g.scope)
	}
	if err := cmp.Or(err, scanErr); err != nil {
		return d, err
	}
	unmatched := make(map[string]bool, len(tasks))
	for _, e := range tasks {
		unmatched[e.Member] = true
	}
	previous, probe := b.synced[g].targets, maphash.Bytes(fingerprintSeed, d.how.digest(Target{}))
	d.state = syncState{version: d.how.Version, targets: make(map[string]uint64, len(d.targets))}
	for _, t := range d.targets {
		fingerprint := maphash.Comparable(fingerprintSeed, t) ^ probe
		if all || !unmatched[t.ID] || previous[t.ID] != fingerprint {
			d.changed = append(d.changed, t)
		}
		d.state.targets[t.ID] = fingerprint
		delete(unmatched, t.ID)
	}
	d.removed = slices.Sorted(maps.Keys(unmatched))
	return d, nil
}

// reconcile brings a scope's tasks in line with its targets. It finds the difference
// outside the write queue. A target that changes meanwhile gives the scope a new
// version, so the next tick corrects its task.
func (b *Broker) reconcile(ctx context.Context, g group, all bool) error {
	var d scopeDiff
	if err := b.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		d, err = b.diff(tx, g, all)
		return err
	}); err != nil {
		return err
	}
	if known := b.synced[g].targets != nil; known && d.how.Probe != "" && len(d.changed)+len(d.removed) == 0 {
		b.synced[g] = d.state
		return nil
	}
	b.synced[g] = syncState{} // after a partial update, nothing is known
	switch err := b.applyDiff(ctx, g, d, all); {
	case errors.Is(err, errProbeChanged):
	case err != nil:
		return err
	case d.how.Probe != "":
		b.synced[g] = d.state
	default:
		delete(b.synced, g)
		b.mu.Lock()
		delete(b.tallies, g)
		delete(b.backlogs, g)
		b.mu.Unlock()
	}
	return nil
}

func (b *Broker) applyDiff(ctx context.Context, g group, d scopeDiff, all bool) error {
	plane, pending := b.o.Planes[g.plane], b.stagger(d.changed)
	for first, last := true, false; !last; first = false {
		changed := pending[:min(len(pending), reconcileBatch)]
		removed := d.removed[:min(len(d.removed), reconcileBatch-len(changed))]
		pending, d.removed = pending[len(changed):], d.removed[len(removed):]
		last = len(pending)+len(d.removed) == 0
		if err := b.o.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
			how, err := plane.Scope(tx, g.scope)
			if err != nil {
				return err
			}
			if !bytes.Equal(how.digest(Target{}), d.how.digest(Target{})) {
				return errProbeChanged
			}
			if first { // mass-failure protection needs the total before the first check
				if err := b.count(tx, plane, g, d.targets); err != nil {
					return err
				}
			}
			if err := b.updateTasks(tx, g, how, changed, removed, all); err != nil {
				return err
			}
			if last && how.Probe == "" {
				return cmp.Or(tx.IndexDelete(scopeIndex, g.member()), tx.IndexDelete(troubleIndex, g.member()), tx.Delete(g.key()))
			}
			return settle(tx, g)
		}); err != nil {
			return err
		}
	}
	return nil
}

func (b *Broker) updateTasks(tx store.Tx, g group, how Scope, changed []staggered, removed []string, all bool) error {
	var keys []string
	for _, t := range changed {
		keys = append(keys, place{g.plane, g.scope, t.ID}.key())
	}
	for _, id := range removed {
		keys = append(keys, place{g.plane, g.scope, id}.key())
	}
	_, scanErr := firstTasks(tx, g, len(keys))
	if _, err := tx.GetMany(keys...); err != nil || scanErr != nil {
		return cmp.Or(err, scanErr)
	}
	update := func(t staggered) error {
		old, err := loadCheck(tx, place{g.plane, g.scope, t.ID})
		if err != nil {
			return err
		}
		return b.reconcileTarget(tx, g, how, t, old, tx.Now().UnixMilli(), all)
	}
	remove := func(id string) error {
		p := place{g.plane, g.scope, id}
		old, err := loadCheck(tx, p)
		if err != nil {
			return err
		}
		return cmp.Or(deleteCheck(tx, p, old), b.setOut(tx, g, id, old.GetRegisteredMs(), false))
	}
	return cmp.Or(each(changed, update), each(removed, remove))
}

// reconcileTarget creates, keeps or resets the task of a target: for another
// registration altogether, and for another probe with what was found out so far,
// until the new one says something else.
func (b *Broker) reconcileTarget(tx store.Tx, g group, how Scope, t staggered, old *statev1.Check, now int64, all bool) error {
	p, asked := place{g.plane, g.scope, t.ID}, how.digest(t.Target)
	next := &statev1.Check{
		Plane: g.plane, Scope: g.scope, Id: t.ID, Address: t.Address, RegisteredMs: t.RegisteredMs, Asked: asked,
		ProxyId: t.Proxy, Level: how.Level, Routing: t.Routing, Url: t.URL, EveryMs: t.Every.Milliseconds(), Lane: t.Lane,
		DueMs: now + t.delayMs, Variant: t.Variant,
	}
	if t.Labels != "" {
		if err := json.Unmarshal([]byte(t.Labels), &next.Labels); err != nil {
			return err
		}
	}
	switch {
	case old == nil || old.Address != t.Address || old.RegisteredMs != t.RegisteredMs:
		if old != nil {
			next.Generation = old.Generation
		}
		b.noteFirstCheck(g, next.DueMs)
		if t.Out { // by what is not known any more
			if err := b.setOut(tx, g, t.ID, t.RegisteredMs, false); err != nil {
				return err
			}
		}
		if err := tx.IndexPut(g.key(), t.ID, 0); err != nil {
			return err
		}
	case !bytes.Equal(old.Asked, asked):
		next.Generation, next.Seen = old.Generation, old.Seen
		if h := old.GetHealth(); h != nil {
			next.Health = &statev1.CheckHealth{Health: h.Health, IssuedMs: h.IssuedMs, Out: h.Out, OutMs: h.OutMs}
			if h.Health == suspect {
				next.Health.Health = unknown
			}
		}
	case old.EveryMs != next.EveryMs || old.Variant != next.Variant || !maps.Equal(old.Labels, next.Labels):
		same := proto.CloneOf(old)
		same.EveryMs, same.Variant, same.Labels = next.EveryMs, next.Variant, next.Labels
		if same.DueMs = min(old.DueMs, now+milliseconds(b.drawn(t.Every))); t.Every == 0 {
			same.DueMs = old.DueMs
		}
		return saveCheck(tx, p, same)
	case all:
		return schedule(tx, p, old)
	default:
		return nil
	}
	if old != nil && old.GetHealth().GetFailures() > 0 {
		if err := tx.IndexDelete(g.bad(old.Lane), t.ID); err != nil {
			return err
		}
	}
	if err := letGo(tx, p, old); err != nil {
		return err
	}
	return saveCheck(tx, p, next)
}

// setOut takes a target of a plane that is judged out, or brings it back.
func (b *Broker) setOut(tx store.Tx, g group, id string, registeredMs int64, out bool) error {
	if judged, ok := b.o.Planes[g.plane].(Judged); ok {
		return judged.SetOut(tx, g.scope, id, registeredMs, out)
	}
	return nil
}
