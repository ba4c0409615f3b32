package healthcheck

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/store"
)

// staggered is a target and the delay of its first check.
type staggered struct {
	Target
	delayMs int64
}

// stagger gives each target a random delay. The delays ascend like the targets' IDs, so
// that checks which run together write to the same pages of the embedded store.
func (b *Broker) stagger(targets []Target) []staggered {
	delays := make([]int64, len(targets))
	for i := range delays {
		delays[i] = int64(b.o.Random() * float64(min(time.Second, b.o.Rules.Suspect).Milliseconds()))
	}
	slices.Sort(delays)
	all := make([]staggered, len(targets))
	for i, t := range targets {
		all[i] = staggered{t, delays[i]}
	}
	return all
}

// backlog is what a host knows of a scope's first checks. It is only a hint for order.
type backlog struct {
	lastDueMs int64  // of the newest first check
	turn      uint64 // Broker.claimedTasks when a task of the scope was last claimed
}

// noteFirstCheck records when a new task is due.
func (b *Broker) noteFirstCheck(g group, dueMs int64) {
	b.mu.Lock()
	defer b.mu.Unlock()
	known := b.backlogs[g]
	known.lastDueMs = max(known.lastDueMs, dueMs)
	b.backlogs[g] = known
}

// noteClaimed records a claim. It runs after the commit, so that a transaction that is
// retried sees the same order and needs the same records.
func (b *Broker) noteClaimed(tasks []Task) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, t := range tasks {
		b.claimedTasks++
		b.planeTurns[t.Plane] = b.claimedTasks
		g := group{t.Plane, t.Scope}
		if known, ok := b.backlogs[g]; ok {
			known.turn = b.claimedTasks
			b.backlogs[g] = known
		}
	}
}

// order sorts the due scopes for a claim, which matters when checkers are saturated. The
// oldest scope comes first, except that:
//
//   - Planes take turns, so that an import does not delay the checks of endpoints.
//   - Scopes with new proxies take turns, so that every upstream gets usable proxies early.
//   - Scopes that wait to check proxies again come last, for at most one interval. A proxy
//     that has never been checked carries no traffic, whereas gateways notice a failing
//     one by themselves.
func (b *Broker) order(due []store.Entry, now int64) []store.Entry {
	b.mu.Lock()
	defer b.mu.Unlock()
	var first, later, unchecked []store.Entry
	var slots []int // of unchecked in first
	for _, e := range due {
		g := groupOf(e)
		_, proxies := b.o.Planes[g.plane].(Reducer)
		switch at := int64(e.Score); {
		case proxies && at <= b.backlogs[g].lastDueMs:
			slots, unchecked, first = append(slots, len(first)), append(unchecked, e), append(first, e)
		case proxies && at > now-milliseconds(b.o.Rules.Interval):
			later = append(later, e)
		default:
			first = append(first, e)
		}
	}
	sortByTurn(unchecked, func(g group) uint64 { return b.backlogs[g].turn })
	for i, slot := range slots {
		first[slot] = unchecked[i]
	}
	sortByTurn(first, func(g group) uint64 { return b.planeTurns[g.plane] })
	return append(first, later...)
}

func sortByTurn(scopes []store.Entry, turn func(group) uint64) {
	slices.SortStableFunc(scopes, func(a, b store.Entry) int { return cmp.Compare(turn(groupOf(a)), turn(groupOf(b))) })
}

func groupOf(e store.Entry) group {
	g, _ := parseGroup(e.Member)
	return g
}
