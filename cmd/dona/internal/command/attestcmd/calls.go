package attestcmd

import (
	"fmt"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// callCounts sums the flows in the reports of one chain.
type callCounts struct {
	flows  map[residency.Route]*residency.Flow
	period residency.Span // that the first report was requested for
}

func (c *callCounts) addReport(r *attest.Report) error {
	if c.flows == nil {
		c.flows = map[residency.Route]*residency.Flow{}
		c.period = attestindex.Asked{FromUnix: r.FromUnix, ToUnix: r.ToUnix}.Span()
	}
	var entry residency.Entry
	for i, line := range r.Entries {
		seq := r.FirstSeq + uint64(i)
		err := entry.Parse(seq, line)
		if err == nil {
			err = c.addEntry(r.Service, &entry)
		}
		if err != nil {
			return &attest.Fault{Chain: r.Service, Seq: seq, Cause: err.Error()}
		}
	}
	return nil
}

func (c *callCounts) addEntry(chain string, e *residency.Entry) error {
	if chain != attest.TotalsChain {
		return residency.Read(e, c)
	}
	total, err := residency.ReadTotal(e)
	total.Each(c)
	return err
}

func (c *callCounts) Gap(residency.Gap)       {}
func (c *callCounts) Change(residency.Change) {}

func (c *callCounts) Flow(row residency.Flow) {
	if !c.period.Overlaps(row.Span) {
		return
	}
	if sum := c.flows[row.Route]; sum != nil {
		sum.Merge(row)
	} else {
		c.flows[row.Route] = &row
	}
}

// byResult counts a stream that was open, and did not end, as a call.
func (c *callCounts) byResult() map[residency.Result]uint64 {
	counts := map[residency.Result]uint64{}
	for route, flow := range c.flows {
		n := counts[route.Result]
		residency.Add(&n, max(flow.Count, flow.Open))
		counts[route.Result] = n
	}
	return counts
}

func callLines(s render.Style, counts map[residency.Result]uint64) []string {
	if len(counts) == 0 {
		return nil
	}
	lines := []string{"", s.Bold("calls by result")}
	for _, result := range slices.Sorted(maps.Keys(counts)) {
		line := fmt.Sprintf("  %s: %d", render.Clean(string(result)), counts[result])
		if result == residency.Crossing {
			line = s.Bad(line + " (left their boundary without an exception)")
		}
		lines = append(lines, line)
	}
	return lines
}

// exitForCalls returns an error for a crossing. With --json, the result has the count, so no error
// object follows it.
func exitForCalls(counts map[residency.Result]uint64) error {
	if counts[residency.Crossing] == 0 {
		return nil
	}
	return &cliapp.Error{Exit: cliapp.ExitUnverified, Kind: cliapp.KindReported,
		Message: fmt.Sprintf("calls that left a boundary without an exception: %d", counts[residency.Crossing])}
}
