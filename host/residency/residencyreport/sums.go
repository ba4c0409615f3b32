package residencyreport

import (
	"cmp"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// chainSums adds up the rows of one chain. Its size depends on the distinct rows, not on the
// length of the period.
type chainSums struct {
	name   string
	period Span

	flows    map[residency.Route]*Flow
	gaps     map[Gap]*Gap // by their fields that are not numbers
	changes  []Change     // also those after the period
	oldestMS int64        // of the flows and changes; 0 if there is none
}

func newChainSums(name string, period Span) *chainSums {
	return &chainSums{name: name, period: period, flows: map[residency.Route]*Flow{}, gaps: map[Gap]*Gap{}}
}

func (s *chainSums) Change(c residency.Change) {
	if s.name == attest.HostChain {
		s.changes = append(s.changes, changeOf(c))
		s.oldestMS = min(cmp.Or(s.oldestMS, c.TimeMS), c.TimeMS)
	}
}

func (s *chainSums) Flow(row residency.Flow) {
	if !s.period.Overlaps(row.Span) {
		return
	}
	f := s.flow(row.Route)
	residency.Add(&f.Count, row.Count)
	residency.Add(&f.Failed, row.Failed)
	f.Open = max(f.Open, row.Open)
	f.Include(row.Span)
	s.oldestMS = min(cmp.Or(s.oldestMS, row.FromMS), row.FromMS)
}

func (s *chainSums) flow(route residency.Route) *Flow {
	if f := s.flows[route]; f != nil {
		return f
	}
	values := route.Values()
	for i, value := range values {
		values[i] = strings.Clone(value) // not to keep the whole entry
	}
	r := residency.RouteOf(values)
	status := statusOf(r)
	s.flows[r] = &Flow{
		Service: s.name, Caller: r.Caller, CallerRegion: r.CallerRegion, CallerSource: r.CallerSource, Boundary: r.Boundary,
		EndpointRegion: r.EndpointRegion, EndpointSource: r.EndpointSource, Result: r.Result, Status: status.Name, status: status,
	}
	return s.flows[r]
}

func (s *chainSums) Gap(row residency.Gap) { s.addGap(row, false) }

// maxNamedGaps is the number of a chain's gaps from which those that affect only the totals are merged
// whatever their instance. A year can have a killed pod for every hour.
const maxNamedGaps = 2000

func (s *chainSums) addGap(row residency.Gap, open bool) {
	if !s.period.Overlaps(row.Span) {
		return
	}
	key := Gap{
		Reason: row.Reason, Caller: row.Caller, CallerRegion: row.CallerRegion, Instance: row.Instance,
		Boundary: row.Boundary, Risk: row.Risk.Or(residency.Uncounted), Open: open,
	}
	if s.name != attest.HostChain {
		key.Service = s.name
	}
	if len(s.gaps) >= maxNamedGaps && !key.Risk.MayLeave() {
		key.Instance = ""
	}
	g := s.gaps[key]
	if g == nil {
		key = key.cloned()
		g = new(key)
		s.gaps[key] = g
	}
	g.Include(row.Span)
	if kindOf(row.Reason).Unit != "" { // other counts have no meaning
		residency.Add(&g.Count, row.Count)
	}
	g.LongestMS = max(g.LongestMS, row.LongestMS)
}
