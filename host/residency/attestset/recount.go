package attestset

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// A recount sums the minutes of one chain again, and compares them with its totals.
type recount struct {
	totals  []*total // in order; those that end before the next entry are removed
	through uint64   // an entry up to this one that is in no total must have no rows
	checked int

	sums  *residency.Sums // of totals[0]; nil unless its first entry was seen
	entry residency.Entry
}

// add reads the chain's next report.
func (c *recount) add(r *attest.Report) error {
	for i, line := range r.Entries {
		seq := r.FirstSeq + uint64(i)
		if err := c.entry.Parse(seq, line); err != nil {
			return &attest.Fault{Chain: r.Service, Seq: seq, Cause: err.Error()}
		}
		if cause := c.addEntry(r); cause != "" {
			return &attest.Fault{Chain: r.Service, Seq: seq, Cause: cause}
		}
	}
	return nil
}

// addEntry returns how c.entry contradicts the totals, or "".
func (c *recount) addEntry(r *attest.Report) string {
	seq := c.entry.Seq
	for len(c.totals) > 0 && c.totals[0].LastSeq < seq {
		c.totals, c.sums = c.totals[1:], nil
	}
	if len(c.totals) == 0 || seq < c.totals[0].FirstSeq {
		if seq <= c.through && hasRows(&c.entry) {
			return "has calls, gaps or changes, but is in no total"
		}
		return ""
	}
	t := c.totals[0]
	if seq == t.FirstSeq {
		c.sums = new(residency.Sums)
	}
	if c.sums != nil {
		c.sums.Add(&c.entry)
	}
	switch {
	case seq < t.LastSeq || isUnavailable(t):
	case hashAt(r, seq) != t.LastHash:
		return fmt.Sprintf("has another hash in entry %d of %s: history was rewritten", t.seq, attest.TotalsChain)
	case c.sums == nil:
	case !c.sums.Summary().Equal(t.Summary):
		return fmt.Sprintf("ends a total that does not match its minutes: entry %d of %s differs from the sum of entries %d to %d", t.seq, attest.TotalsChain, t.FirstSeq, t.LastSeq)
	default:
		c.checked++
	}
	return ""
}

func hasRows(e *residency.Entry) bool {
	var sums residency.Sums
	sums.Add(e)
	return !sums.Summary().Equal(residency.Summary{})
}

// isUnavailable reports whether a total says only that its minutes could not be read. They may have
// been restored since.
func isUnavailable(t *total) bool {
	isOther := func(g residency.Gap) bool { return g.Reason != residency.Unavailable }
	return len(t.Flows)+len(t.Changes) == 0 && !slices.ContainsFunc(t.Gaps, isOther)
}
