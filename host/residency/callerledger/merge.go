package callerledger

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Beyond maxMissing callers, those that have been missing longest share one record for each service
// and place. Their gap then stays open until an admin forgets them, even if they return.
const (
	maxMissing = 2000
	// mergeAfter keeps apart the callers of a region that is cut off for some hours.
	mergeAfter = 24 * time.Hour
)

// surplus returns the missing callers that are to be merged.
func (l *Ledger) surplus() []*caller {
	gone := slices.DeleteFunc(slices.Clone(l.callers), func(c *caller) bool { return c.connected() || c.Merged != nil })
	if len(gone) <= maxMissing {
		return nil
	}
	slices.SortFunc(gone, func(a, b *caller) int { return cmp.Compare(a.sinceMS(), b.sinceMS()) })
	return slices.DeleteFunc(gone[:len(gone)-maxMissing], func(c *caller) bool { return !l.mayMerge(c) })
}

func (a *assessor) mayMerge(c *caller) bool {
	return !c.connected() && a.now-max(c.LeftMs, c.heardMS()) >= mergeAfter.Milliseconds()
}

// merge moves a caller's open gap to the record of its group.
func (b *Book) merge(c *caller) error {
	if !b.mayMerge(c) {
		return nil
	}
	gap, err := b.openGap(c)
	if err != nil {
		return err
	}
	place := c.origin().Place(b.table)
	id := memberOf(fmt.Sprintf("merged %s %s %s %d", c.Service, c.Region, place.View(), b.table.Version()))
	group, err := loadCaller(b.tx, id)
	if err != nil {
		return err
	}
	if group == nil || group.EndedMs != 0 {
		group = b.newCaller(id, group, gap.FromMS)
		group.Service, group.Region, group.Address = c.Service, c.Region, c.Address
		group.CreatedMs, group.Account = c.CreatedMs, new(statev1.Account)
		group.Merged = &statev1.MergedCallers{RegionsVersion: b.table.Version(), Risk: string(residency.Uncounted)}
	}
	group.absorb(c, gap)
	c.EndedMs, c.RecordedMs = b.now, b.now
	return cmp.Or(b.save(c), b.save(group))
}

// absorb gives a group the loosest rules and the longest absence of itself and another caller.
func (c *caller) absorb(other *caller, gap residency.Gap) {
	c.Merged.Count++
	c.Merged.Risk = string(gap.Risk.Or(residency.Risk(c.Merged.Risk)))
	c.StartedMs = min(c.StartedMs, gap.FromMS)
	c.LeftMs = max(c.LeftMs, other.LeftMs, other.heardMS())
	c.UnknownRules = c.UnknownRules || other.UnknownRules
	account := other.account()
	exempt := slices.Concat(c.Account.GetExemptServices(), account.GetExemptServices())
	slices.Sort(exempt)
	c.Account = &statev1.Account{OldestVersion: oldest(c.Account.GetOldestVersion(), account.GetOldestVersion()), ExemptServices: slices.Compact(exempt)}
	for _, w := range other.Watches {
		if merged := c.watch(w.Service); merged != nil && !other.isInAccount(w) {
			merged.Version, merged.SinceMs = oldest(merged.Version, w.Version), math.MaxInt64
		}
	}
}
