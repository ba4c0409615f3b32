package callerledger

import (
	"errors"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// MaxExemptServices is the limit of CallAccount.exempt_services. A full list may be incomplete.
const MaxExemptServices = 256

// An assessor evaluates callers by the rules, as one transaction reads them.
type assessor struct {
	now        int64
	table      *regions.Table // nil if no region was ever defined, or the record is corrupt
	corrupt    bool
	boundaries bool              // one exists, so callers send their accounts regularly
	timeline   *regions.Timeline // nil until it is needed
	reader     store.ReadTx
}

func newAssessor(tx store.ReadTx) (*assessor, error) {
	table, err := regions.Load(tx)
	corrupt := errors.Is(err, store.ErrDamaged)
	if err != nil && !corrupt {
		return nil, err
	}
	return &assessor{now: tx.Now().UnixMilli(), table: table, corrupt: corrupt, boundaries: corrupt || len(table.Boundaries()) > 0, reader: tx}, nil
}

// hasRegionsSince reports whether a region may have existed at or after a time.
func (a *assessor) hasRegionsSince(ms int64) bool {
	changedSince := a.table != nil && ms <= a.table.ChangedMS()
	return a.corrupt || a.table.Defined() || changedSince
}

// missing reports whether a caller that has not ended has lost contact or stopped reporting.
func (a *assessor) missing(c *caller) bool {
	left, since := max(c.LeftMs, c.CreatedMs), c.sinceMS()
	switch {
	case !c.hasRoutes():
		return false
	case c.connected(): // an idle caller begins to report when it receives the first boundary
		return c.accounted() && a.boundaries && a.now-max(since, a.table.ChangedMS()) >= stallTime.Milliseconds()
	case c.accounted() && since > left: // it reports without a watch
		return a.now-since >= stallTime.Milliseconds()
	}
	return a.now-left >= moveTime.Milliseconds()
}

// gap describes a time in which the hosts may not have all of a caller's calls.
func (a *assessor) gap(c *caller, reason residency.Reason, fromMS, toMS int64) (residency.Gap, error) {
	span := residency.Span{FromMS: fromMS, ToMS: max(fromMS, toMS)}
	gap := residency.Gap{
		Reason: reason, Caller: c.Service, CallerRegion: c.origin().Place(a.table).Region, Instance: c.instance(),
		Risk: residency.Uncounted, Count: uint64(c.count()), LongestMS: uint64(span.ToMS - span.FromMS), Span: span,
	}
	if a.table == nil && !a.corrupt {
		return gap, nil
	}
	if a.timeline == nil {
		var err error
		if a.timeline, err = regions.LoadTimeline(a.reader); err != nil {
			return gap, err
		}
	}
	for _, unseen := range c.unseen(span) {
		risk, boundary, err := a.timeline.Assess(unseen)
		if err != nil {
			return gap, err
		}
		gap.Risk, gap.Boundary = gap.Risk.Or(risk), boundary
	}
	if merged := c.Merged; merged != nil {
		gap.Risk = gap.Risk.Or(residency.Risk(merged.Risk))
		if merged.RegionsVersion != a.table.Version() { // their addresses are lost, so any change may have confined one
			gap.Risk, gap.Boundary = residency.MayCross, ""
		}
	}
	return gap, nil
}

// split returns a gap with the risk at its beginning, and another from each time at which that rose.
// A later change of the rules then does not count against an earlier period. Only the first has a count.
func (a *assessor) split(c *caller, whole residency.Gap) (parts []residency.Gap, err error) {
	if !whole.Risk.MayLeave() {
		return []residency.Gap{whole}, nil
	}
	for fromMS := whole.FromMS; ; {
		start, err := a.gap(c, whole.Reason, whole.FromMS, fromMS)
		if err != nil {
			return nil, err
		}
		part := whole
		part.Risk, part.FromMS = start.Risk, fromMS
		if len(parts) > 0 {
			part.Count, part.LongestMS = 0, 0
		}
		parts = append(parts, part)
		if part.Risk.Or(whole.Risk) == part.Risk {
			return parts, nil
		}
		if fromMS, err = a.nextRise(c, whole, fromMS, part.Risk); err != nil {
			return nil, err
		}
	}
}

// nextRise bisects a gap for the first time after lowMS by which its risk was above the given one.
func (a *assessor) nextRise(c *caller, whole residency.Gap, lowMS int64, risk residency.Risk) (int64, error) {
	highMS := whole.ToMS
	for highMS-lowMS > 1 {
		middle := lowMS + (highMS-lowMS)/2
		until, err := a.gap(c, whole.Reason, whole.FromMS, middle)
		if err != nil {
			return 0, err
		}
		if risk.Or(until.Risk) == risk {
			lowMS = middle
		} else {
			highMS = middle
		}
	}
	return highMS, nil
}

// openGap describes the time since a caller was last accounted for.
func (a *assessor) openGap(c *caller) (residency.Gap, error) {
	reason := c.reason()
	if a.missing(c) {
		reason = residency.Disconnected
	}
	return a.gap(c, reason, c.sinceMS(), a.now)
}

// restricted reports whether the current rules limit where a caller's calls go.
func (a *assessor) restricted(c *caller) bool {
	return a.corrupt || c.origin().Place(a.table).View() != ""
}

// looser reports whether a caller with this open gap may be making calls that the current rules forbid.
func (a *assessor) looser(c *caller, open residency.Gap) bool {
	mayBeRestricted := a.restricted(c) || c.Merged != nil && a.boundaries
	return open.Risk == residency.MayCross && mayBeRestricted
}

// unconfirmed is looser, except for a caller that is in contact and has just confirmed the end of an
// exception. Its gap can still begin before that end, until it next reports.
func (a *assessor) unconfirmed(c *caller, open residency.Gap) (bool, error) {
	looser := a.looser(c, open)
	if !looser || a.missing(c) || c.Merged != nil {
		return looser, nil
	}
	for _, unseen := range c.unseen(open.Span) {
		unseen.RulesOnly = true
		risk, _, err := a.timeline.Assess(unseen)
		if err != nil || risk == residency.MayCross {
			return true, err
		}
	}
	return false, nil
}

// unseen describes the snapshots that a caller had at the beginning of a span, or has watched since.
func (c *caller) unseen(span residency.Span) (all []regions.Unseen) {
	base := regions.Unseen{Origin: regions.Origin(c.origin()), Span: span}
	if !c.connected() {
		base.ContactMS = c.LeftMs
	}
	if account := c.account(); account.GetOldestVersion() != 0 {
		u := base
		u.Services, u.HasAccount = c.services(), len(account.ExemptServices) < MaxExemptServices
		u.OldestVersion, u.ExemptServices = account.OldestVersion, account.ExemptServices
		all = append(all, u)
	}
	for _, w := range c.Watches {
		if w.Version != 0 && !c.isInAccount(w) {
			u := base
			u.Services, u.OldestVersion = []string{w.Service}, w.Version
			all = append(all, u)
		}
	}
	if c.UnknownRules || len(c.Watches) >= maxWatches || len(all) == 0 {
		all = append(all, base) // any version of any service
	}
	return all
}

// isInAccount reports whether the caller's account describes the snapshot of a watch.
func (c *caller) isInAccount(w *statev1.CallerWatch) bool {
	account := c.account()
	return account.GetOldestVersion() != 0 && w.SinceMs <= account.ThroughMs
}
