package residencyreport

import (
	"math"
	"strings"

	"github.com/dodona-project/dodona/internal/attestindex"
	"github.com/dodona-project/dodona/internal/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// chainSums adds up the rows of one chain. Its size depends on the distinct rows, not on the
// length of the period.
type chainSums struct {
	name   string
	period Span

	flows   map[residency.Route]*Flow
	gaps    map[Gap]*Gap // by their fields that are not numbers
	changes []Change     // also those after the period
}

func newChainSums(name string, asked attestindex.Asked) *chainSums {
	period := Span{FromMS: asked.FromUnix * 1000, ToMS: math.MaxInt64}
	if asked.ToUnix != 0 {
		period.ToMS = asked.ToUnix*1000 + 999
	}
	return &chainSums{name: name, period: period, flows: map[residency.Route]*Flow{}, gaps: map[Gap]*Gap{}}
}

func (s *chainSums) Change(c residency.Change) {
	if s.name == attest.HostChain && c.Kind != residency.KindForget {
		s.changes = append(s.changes, changeOf(c))
	}
}

func (s *chainSums) Flow(row residency.Flow) {
	if !s.period.Overlaps(row.Span) {
		return
	}
	f := s.flow(row.Route)
	add(&f.Count, row.Count)
	add(&f.Failed, row.Failed)
	f.Include(row.Span)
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

func (s *chainSums) Gap(row residency.Gap) {
	if !s.period.Overlaps(row.Span) {
		return
	}
	if row.Reason == residency.NoReports || row.Reason == residency.XDS || row.Reason == residency.OlderHost {
		row.Count = 0 // it has no meaning
	}
	key := Gap{Reason: row.Reason, Caller: row.Caller, CallerRegion: row.CallerRegion}
	if s.name != attest.HostChain {
		key.Service = s.name
	}
	g := s.gaps[key]
	if g == nil {
		g = new(key)
		s.gaps[key] = g
	}
	g.Include(row.Span)
	add(&g.Count, row.Count)
	g.LongestMS = max(g.LongestMS, row.LongestMS)
}
