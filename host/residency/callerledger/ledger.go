package callerledger

import (
	"cmp"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/host/residency/exposure"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// clockSlackMS is how far two events can seem out of order, by different clocks or by their delays.
	clockSlackMS = 2000
	// maxOpenGaps is the length above which the list of open gaps is merged.
	maxOpenGaps = 256
)

// A Ledger has callers that have not ended, as one transaction reads them.
type Ledger struct {
	*assessor
	callers []*caller
}

// ReadLedger reads three records for every caller that has not ended.
func ReadLedger(tx store.ReadTx) (*Ledger, error) { return readIndex(tx, openIndex) }

func readIndex(tx store.ReadTx, index string) (*Ledger, error) {
	a, err := newAssessor(tx)
	if err != nil {
		return nil, err
	}
	entries, err := scanAll(tx, index)
	if err != nil {
		return nil, err
	}
	callers, err := a.loadCallers(entries)
	return &Ledger{a, callers}, err
}

// scanAll lists an index, however long it is.
func scanAll(tx store.ReadTx, index string) (all []store.Entry, err error) {
	for from := uint64(0); ; {
		page, err := tx.Scan(index, from, store.MaxScore, 0)
		if err != nil || len(page) < store.MaxScan {
			return append(all, page...), err
		}
		last := page[len(page)-1].Score
		if last > from { // the next page begins with all members that have this score
			page = slices.DeleteFunc(page, func(e store.Entry) bool { return e.Score == last })
		}
		all, from = append(all, page...), max(last, from+1)
	}
}

// loadCallers returns those of the listed callers that have not ended. One whose record is corrupt
// has unknown rules, and a gap since its start.
func (a *assessor) loadCallers(entries []store.Entry) (callers []*caller, err error) {
	tx := a.reader
	if err := store.Fetch(tx, entries, callerKey, clientKey); err != nil {
		return nil, err
	}
	keys := map[string]bool{}
	for _, e := range entries {
		c, err := loadCaller(tx, e.Member)
		if err != nil {
			return nil, err
		}
		if c == nil {
			c = &caller{id: e.Member, Caller: &statev1.Caller{StartedMs: max(int64(e.Score), 1), UnknownRules: true}}
		}
		if c.EndedMs != 0 {
			continue
		}
		if c.presence, err = load(tx, c.id); err != nil {
			return nil, err
		}
		callers = append(callers, c)
		if c.Reporter != "" {
			keys[session.FenceKey(c.Reporter)] = true
		}
		for _, w := range c.Watches {
			keys[regions.PolicyKey(w.Service)] = true
		}
	}
	if _, err := tx.GetMany(slices.Sorted(maps.Keys(keys))...); err != nil {
		return nil, err
	}
	for _, c := range callers {
		if err := c.loadFence(tx); err != nil {
			return nil, err
		}
	}
	return callers, loadSuccessors(tx, callers)
}

// loadSuccessors finds, for each disconnected caller, the first one that took its listener after it
// was last heard. One that ran beside it says nothing about its end.
func loadSuccessors(tx store.ReadTx, callers []*caller) error {
	var gone []*caller
	var queries []store.ScanQuery
	for _, c := range callers {
		if c.Listener != "" && !c.connected() {
			from := max(c.StartedMs+1, c.heardMS()-clockSlackMS)
			gone = append(gone, c)
			queries = append(queries, store.ScanQuery{Index: listenerPrefix + c.Listener, From: uint64(from), To: store.MaxScore, Limit: 1})
		}
	}
	found, err := store.ScanMany(tx, queries...)
	if err != nil {
		return err
	}
	if err := store.Fetch(tx, slices.Concat(found...), callerKey); err != nil {
		return err
	}
	for i, entries := range found {
		for _, e := range entries {
			successor, err := loadCaller(tx, e.Member)
			if err != nil {
				return err
			}
			if successor != nil {
				gone[i].successor = successor.Caller
			}
		}
	}
	return nil
}

func entriesOf(callers []*caller) []store.Entry {
	entries := make([]store.Entry, len(callers))
	for i, c := range callers {
		entries[i] = store.Entry{Member: c.id, Score: uint64(c.StartedMs)}
	}
	return entries
}

// reports reports whether a caller is expected to send its next account soon.
func (a *assessor) reports(c *caller) bool {
	return a.owesAccounts(c) && !a.missing(c)
}

// owesAccounts reports whether a caller sends an account regularly for as long as it can.
func (a *assessor) owesAccounts(c *caller) bool {
	return a.boundaries && c.accounted() && c.hasRoutes()
}

// ReportedThrough returns the time before which every caller that sends an account has reported its
// calls, except for the missing ones. It is by the store's clock, and at most the transaction's time.
func (l *Ledger) ReportedThrough() (unixMS int64) {
	unixMS = l.now
	for _, c := range l.callers {
		if l.reports(c) {
			unixMS = min(unixMS, c.sinceMS())
		}
	}
	return unixMS
}

// OpenGaps lists the callers that are not accounted for beyond endMS, and the exposures that are not
// in the audit log. The spans of open gaps end at the transaction's time.
// Read the audit log afterwards, so that a gap that closes meanwhile is not missed.
func (l *Ledger) OpenGaps(tx store.ReadTx, endMS int64) ([]residency.Gap, error) {
	var gaps []residency.Gap
	for _, c := range l.callers {
		since := c.sinceMS()
		if since > endMS || !c.hasRoutes() || !l.hasRegionsSince(since) {
			continue
		}
		gap, err := l.openGap(c)
		if err != nil {
			return nil, err
		}
		isIdle := !l.boundaries && c.accounted() && c.connected() // without a boundary, it need not report
		if isIdle && gap.Boundary == "" && !gap.Risk.MayLeave() {
			continue
		}
		parts, err := l.split(c, gap)
		if err != nil {
			return nil, err
		}
		gaps = append(gaps, slices.DeleteFunc(parts, func(part residency.Gap) bool { return part.FromMS > endMS })...)
	}
	hosts, hostsErr := l.openHostGaps(tx)
	exposed, err := exposure.Gaps(tx, endMS)
	if len(exposed) > maxOpenGaps {
		exposed = mergeGaps(exposed)
	}
	return slices.Concat(limitGaps(gaps), hosts, exposed), cmp.Or(hostsErr, err)
}

// limitGaps merges a long list, first by service and then regardless of it. Risks stay apart.
func limitGaps(gaps []residency.Gap) []residency.Gap {
	slices.SortFunc(gaps, func(a, b residency.Gap) int {
		return cmp.Or(cmp.Compare(a.FromMS, b.FromMS), cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.Instance, b.Instance))
	})
	if len(gaps) > maxOpenGaps {
		gaps = mergeGaps(gaps)
	}
	if len(gaps) <= maxOpenGaps {
		return gaps
	}
	for i := range gaps {
		gaps[i].Caller, gaps[i].CallerRegion = "", ""
	}
	return mergeGaps(gaps)
}

func mergeGaps(gaps []residency.Gap) (merged []residency.Gap) {
	at := map[residency.Gap]int{}
	for _, g := range gaps {
		key := residency.Gap{Reason: g.Reason, Caller: g.Caller, CallerRegion: g.CallerRegion, Boundary: g.Boundary, Risk: g.Risk}
		if i, found := at[key]; found {
			merged[i].Merge(g)
			continue
		}
		at[key] = len(merged)
		merged = append(merged, g)
	}
	return merged
}
