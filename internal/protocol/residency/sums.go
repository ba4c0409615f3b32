package residency

import (
	"cmp"
	"maps"
	"slices"
	"strings"
)

// These are part of the format: a verifier repeats the sums, and must get the same rows.
const (
	// DayMS is the length of a UTC day.
	DayMS = 24 * 60 * 60 * 1000
	// nearMS joins the gaps of consecutive summaries at the default interval.
	nearMS = 90_000
	// maxSpans limits the rows of one kind of gap on one day.
	maxSpans = 16
	// maxChangeValue keeps the copy of a change within a line. It exceeds a region's networks.
	maxChangeValue = 4 << 10
)

// Sums merges the rows of consecutive entries of one chain, as a total does. The same rows in the
// same order give the same [Summary]. The zero value is empty.
type Sums struct {
	flows   map[flowKey]*Flow
	gaps    map[gapKey]*[]Gap // sorted by their beginning
	changes []Change
	bytes   int
}

// days keeps rows apart that concern different days. A row that crosses midnight has its own.
type days struct{ first, last int64 }

func daysOf(s Span) days { return days{s.FromMS / DayMS, s.ToMS / DayMS} }

type flowKey struct {
	days
	Route
}

type gapKey struct {
	days
	reason                   Reason
	caller, region, boundary string
	risk                     Risk
}

// Add adds the rows of an entry. If they are invalid, the entry's period is a gap.
func (s *Sums) Add(e *Entry) {
	if Read(e, s) != nil {
		s.Gap(Gap{Reason: Unavailable, Risk: MayCross, Span: e.Span()})
	}
}

// Bytes estimates the size of the rows.
func (s *Sums) Bytes() int { return s.bytes }

// Flow implements [Rows].
func (s *Sums) Flow(f Flow) {
	if sum := s.flows[flowKey{daysOf(f.Span), f.Route}]; sum != nil {
		sum.Merge(f)
		return
	}
	if s.flows == nil {
		s.flows = map[flowKey]*Flow{}
	}
	sum := f
	sum.Route = RouteOf(cloneAll(f.Values()))
	s.flows[flowKey{daysOf(f.Span), sum.Route}] = &sum
	s.bytes += f.bytes()
}

// Gap implements [Rows].
func (s *Sums) Gap(g Gap) {
	g.Risk, g.FromMS = g.Risk.Or(Uncounted), max(g.FromMS, 0)
	rows := s.gaps[g.key()]
	if rows != nil {
		near := Span{g.FromMS - nearMS, g.ToMS + nearMS}
		continues := func(row Gap) bool { return row.Instance == g.Instance && row.Overlaps(near) }
		if i := slices.IndexFunc(*rows, continues); i >= 0 {
			(*rows)[i].Merge(g)
			slices.SortStableFunc(*rows, byBeginning)
			return
		}
	}
	g.Reason, g.Instance, g.Boundary = Reason(strings.Clone(string(g.Reason))), strings.Clone(g.Instance), strings.Clone(g.Boundary)
	g.Caller, g.CallerRegion = strings.Clone(g.Caller), strings.Clone(g.CallerRegion)
	if rows == nil {
		if s.gaps == nil {
			s.gaps = map[gapKey]*[]Gap{}
		}
		rows = new([]Gap)
		s.gaps[g.key()] = rows
	}
	*rows = append(*rows, g)
	slices.SortStableFunc(*rows, byBeginning)
	if len(*rows) > maxSpans {
		*rows = mergeClosest(*rows)
	} else {
		s.bytes += g.bytes()
	}
}

func (g Gap) key() gapKey {
	return gapKey{daysOf(g.Span), g.Reason, g.Caller, g.CallerRegion, g.Boundary, g.Risk}
}

func byBeginning(a, b Gap) int { return cmp.Compare(a.FromMS, b.FromMS) }

// mergeClosest merges the two neighbors with the least time between them.
func mergeClosest(rows []Gap) []Gap {
	distance := func(i int) int64 { return rows[i].FromMS - rows[i-1].ToMS }
	closest := 1
	for i := 2; i < len(rows); i++ {
		if distance(i) < distance(closest) {
			closest = i
		}
	}
	rows[closest-1].Merge(rows[closest])
	return slices.Delete(rows, closest, closest+1)
}

// Change implements [Rows].
func (s *Sums) Change(c Change) {
	detail := make(map[string]string, len(c.Fields))
	for key, value := range c.Fields {
		if len(value) > maxChangeValue {
			value = strings.ToValidUTF8(value[:maxChangeValue], "") + "..."
		}
		detail[key] = value
		s.bytes += len(key) + len(value)
	}
	c.Fields = detail
	s.changes = append(s.changes, c)
	s.bytes += entryBytes + len(c.Actor)
}

// Summary returns the merged rows, in the order in which a total lists them.
func (s *Sums) Summary() Summary {
	sum := Summary{Changes: slices.Clone(s.changes)}
	for _, key := range slices.SortedFunc(maps.Keys(s.flows), flowKey.compare) {
		sum.Flows = append(sum.Flows, *s.flows[key])
	}
	for _, key := range slices.SortedFunc(maps.Keys(s.gaps), gapKey.compare) {
		sum.Gaps = append(sum.Gaps, *s.gaps[key]...)
	}
	return sum
}

func (d days) compare(other days) int {
	return cmp.Or(cmp.Compare(d.first, other.first), cmp.Compare(d.last, other.last))
}

func (k flowKey) compare(other flowKey) int {
	return cmp.Or(k.days.compare(other.days), slices.Compare(k.Values(), other.Values()))
}

func (k gapKey) compare(other gapKey) int {
	values := func(k gapKey) []string {
		return []string{string(k.reason), k.caller, k.region, k.boundary, string(k.risk)}
	}
	return cmp.Or(k.days.compare(other.days), slices.Compare(values(k), values(other)))
}

// Estimates of what a row and an entry need besides their names.
const (
	rowBytes   = 50
	entryBytes = 500
)

func (f Flow) bytes() int { return rowBytes + length(f.Values()) }
func (g Gap) bytes() int  { return rowBytes + length(g.Values()) + len(g.Instance) + len(g.Boundary) }

func length(values []string) (n int) {
	for _, value := range values {
		n += len(value)
	}
	return n
}

func cloneAll(values []string) []string {
	for i, value := range values {
		values[i] = strings.Clone(value)
	}
	return values
}
