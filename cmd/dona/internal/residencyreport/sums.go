package residencyreport

import (
	"cmp"
	"errors"
	"math"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/attestset"
	"github.com/dodona-project/dodona/internal/attestindex"
	"github.com/dodona-project/dodona/internal/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// chainSums adds up the entries of one chain. Its size depends on the distinct rows, not on the
// length of the period.
type chainSums struct {
	name   string
	period Span

	firstMS int64 // of the first entry; 0 if there is none
	flows   map[residency.Route]*Flow
	gaps    map[Gap]*Gap // by their fields that are not numbers
	changes []Change     // also those after the period

	lastRows []*Flow // of the previous call.flow entry, which the next one usually repeats
}

func newChainSums(name string, asked attestindex.Asked) *chainSums {
	period := Span{asked.FromUnix * 1000, math.MaxInt64}
	if asked.ToUnix != 0 {
		period.ToMS = asked.ToUnix*1000 + 999
	}
	return &chainSums{name: name, period: period, flows: map[residency.Route]*Flow{}, gaps: map[Gap]*Gap{}}
}

func (s *chainSums) add(e *attestset.Entry) error {
	if s.firstMS == 0 {
		s.firstMS = spanOf(e).FromMS
	}
	var read func(*attestset.Entry, Span) error
	switch string(e.Kind) {
	case residency.KindRegionSet, residency.KindRegionDelete, residency.KindException:
		if s.name == attest.HostChain {
			s.changes = append(s.changes, changeOf(e))
		}
		return nil
	case residency.KindFlow:
		read = s.addFlows
	case residency.KindGap:
		return s.addGaps(e)
	case "stats.gap":
		read = s.addLostReports
	case "xds.callers":
		read = s.addXDSCallers
	case "store.adopt":
		read = s.addAdoption
	default:
		return nil
	}
	span := spanOf(e)
	if !s.overlaps(span) {
		return nil // a report has no holes, so it can contain entries from outside its period
	}
	return read(e, span)
}

func (s *chainSums) overlaps(span Span) bool {
	return span.ToMS >= s.period.FromMS && span.FromMS <= s.period.ToMS
}

// spanOf returns the period of a summary, or the time of another entry.
func spanOf(e *attestset.Entry) Span {
	from, fromErr := strconv.ParseInt(e.Value("from_ms"), 10, 64)
	to, toErr := strconv.ParseInt(e.Value("to_ms"), 10, 64)
	if fromErr != nil || toErr != nil {
		return Span{e.TimeMS, e.TimeMS}
	}
	return Span{min(from, e.TimeMS), to}
}

func (s *chainSums) addFlows(e *attestset.Entry, span Span) error {
	i := 0
	return residency.EachFlow(e.Value, func(row residency.Flow) {
		if i == len(s.lastRows) {
			s.lastRows = append(s.lastRows, s.flow(row.Route))
		} else if s.lastRows[i].route() != row.Route { // comparing is faster than hashing
			s.lastRows[i] = s.flow(row.Route)
		}
		f := s.lastRows[i]
		i++
		add(&f.Count, row.Count)
		add(&f.Failed, row.Failed)
		f.include(span)
	})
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

func (s *chainSums) addGaps(e *attestset.Entry) error {
	noticed := spanOf(e)
	return residency.EachGap(e.Value, func(row residency.Gap) {
		span := noticed
		if row.Reason == residency.Disconnected || row.Reason == residency.Reconnected {
			// It began earlier, so an entry from after the period can concern the period.
			span.FromMS -= int64(min(row.LongestMS, uint64(max(span.FromMS-1, 0))))
		}
		if !s.overlaps(span) {
			return
		}
		if row.Reason == residency.NoReports || row.Reason == residency.XDS || row.Reason == residency.OlderHost {
			row.Count = 0 // it has no meaning
		}
		g := s.gap(Gap{Reason: row.Reason, Caller: row.Caller, CallerRegion: row.CallerRegion}, span)
		add(&g.Count, row.Count)
		g.LongestMS = max(g.LongestMS, row.LongestMS)
	})
}

func (s *chainSums) addLostReports(e *attestset.Entry, span Span) error {
	missing, err := strconv.ParseUint(e.Value("missing"), 10, 64)
	if err != nil {
		return errors.New("reports lost batches without a valid count")
	}
	add(&s.gap(Gap{Reason: gapLostReports}, span).Count, missing)
	return nil
}

func (s *chainSums) addXDSCallers(e *attestset.Entry, span Span) error {
	for caller := range strings.SplitSeq(e.Value("callers"), ",") {
		s.gap(Gap{Reason: residency.XDS, Caller: caller}, span)
	}
	return nil
}

// addAdoption notes a store that was restored or replaced. A new signing key has the same kind.
func (s *chainSums) addAdoption(e *attestset.Entry, span Span) error {
	if cmp.Or(e.Value("found"), e.Value("generation")) != "" {
		s.gap(Gap{Reason: gapRestored}, span).Count++
	}
	return nil
}

func (s *chainSums) gap(key Gap, span Span) *Gap {
	if s.name != attest.HostChain {
		key.Service = s.name
	}
	g := s.gaps[key]
	if g == nil {
		g = &Gap{Reason: key.Reason, Service: key.Service, Caller: key.Caller, CallerRegion: key.CallerRegion}
		s.gaps[key] = g
	}
	g.include(span)
	return g
}
