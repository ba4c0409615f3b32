package residencyreport

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// A Boundary existed at some time in the period, or calls from the period name it.
type Boundary struct {
	Name    string   `json:"name"`
	Regions []string `json:"regions"` // that belonged to it at any time
	Changed bool     `json:"changed"` // a region joined or left it after its first recorded call
}

// An Exception is a time during which a service could be called across boundaries.
type Exception struct {
	Service string `json:"service"`
	Span
	Actor string `json:"actor,omitempty"` // that granted it; empty if that was before the period
}

// A Change is an entry of @host that changed a region or an exception, or declared missing callers gone.
type Change struct {
	Seq    uint64 `json:"seq"`
	TimeMS int64  `json:"time_ms"`
	Kind   string `json:"kind"`
	Actor  string `json:"actor"`
	Name   string `json:"name"` // of the region or the service
	Forced bool   `json:"forced,omitempty"`
	Text   string `json:"text"`

	before, after *attestindex.Region // nil if the region did not exist
	granted       bool
	restored      bool // the hosts wrote it back to a store that had lost it, so it was made earlier
}

func changeOf(e residency.Change) Change {
	c := Change{
		Seq: e.Seq, TimeMS: e.TimeMS, Kind: e.Kind, Actor: e.Actor, Name: cmp.Or(e.Fields["region"], e.Fields["service"]),
		Forced: e.Fields["forced"] == "true", granted: e.Fields["granted"] == "true", restored: e.Fields["reason"] == residency.RestoreReason,
	}
	if c.Kind == residency.KindForget {
		c.Text = forgetText(e.Fields)
		return c
	}
	region := func(prefix string) *attestindex.Region {
		networks := strings.FieldsFunc(e.Fields[prefix+"networks"], func(r rune) bool { return r == ',' })
		return &attestindex.Region{Name: c.Name, Boundary: e.Fields[prefix+"boundary"], Networks: networks}
	}
	if c.Kind == residency.KindRegionSet {
		c.after = region("")
	}
	if c.Kind != residency.KindException && e.Fields["created"] != "true" {
		c.before = region("previous_")
	}
	c.Text = c.describe()
	if c.restored {
		c.Text += " This repeats an earlier change that the database had lost."
	}
	return c
}

func forgetText(detail map[string]string) string {
	text := fmt.Sprintf("Missing callers (%s) were declared gone, which ended their gaps. Dodona could not confirm that they had stopped.", detail["count"])
	if detail["reason"] != "" {
		text += " Reason: " + detail["reason"]
	}
	return text
}

func (c *Change) describe() string {
	place := func(r *attestindex.Region) string {
		if r.Boundary == "" {
			return "no boundary"
		}
		return "boundary " + r.Boundary
	}
	networks := func(r *attestindex.Region) string { return cmp.Or(strings.Join(r.Networks, ", "), "none") }
	switch {
	case c.Kind == residency.KindException && c.granted:
		return fmt.Sprintf("Service %s was granted an exception: calls to it may leave their boundary.", c.Name)
	case c.Kind == residency.KindException:
		return fmt.Sprintf("The exception for service %s ended.", c.Name)
	case c.before == nil:
		return fmt.Sprintf("Region %s was defined, in %s. Networks: %s.", c.Name, place(c.after), networks(c.after))
	case c.after == nil:
		return fmt.Sprintf("Region %s, which was in %s, was deleted.", c.Name, place(c.before))
	}
	var parts []string
	if c.before.Boundary != c.after.Boundary {
		parts = append(parts, fmt.Sprintf("Region %s was moved from %s to %s.", c.Name, place(c.before), place(c.after)))
	}
	if !slices.Equal(c.before.Networks, c.after.Networks) {
		parts = append(parts, fmt.Sprintf("The networks of region %s were changed from %s to %s.", c.Name, networks(c.before), networks(c.after)))
	}
	return cmp.Or(strings.Join(parts, " "), fmt.Sprintf("Region %s was saved without a change.", c.Name))
}

// rules are the regions and exceptions at one time.
type rules struct {
	regions    map[string]attestindex.Region
	exceptions map[string]bool
}

func (s rules) undo(c Change) {
	switch {
	case c.Kind == residency.KindForget:
	case c.Kind == residency.KindException && c.granted:
		delete(s.exceptions, c.Name)
	case c.Kind == residency.KindException:
		s.exceptions[c.Name] = true
	case c.before == nil:
		delete(s.regions, c.Name)
	default:
		s.regions[c.Name] = *c.before
	}
}

// history has the times during which each rule applied, the latest first.
type history struct {
	unrecorded []Span
	existed    map[string][]Span // by boundary
	excepted   map[string][]Span // by service
	members    map[string]map[string]bool
}

// note adds the rules of the span that precedes all others so far.
func (h *history) note(s rules, span Span) {
	if len(s.regions) == 0 {
		h.unrecorded = prepend(h.unrecorded, span)
	}
	boundaries := map[string]bool{}
	for name, region := range s.regions {
		if region.Boundary != "" {
			boundaries[region.Boundary] = true
			h.boundary(region.Boundary)[name] = true
		}
	}
	for name := range boundaries {
		h.existed[name] = prepend(h.existed[name], span)
	}
	for service := range s.exceptions {
		h.excepted[service] = prepend(h.excepted[service], span)
	}
}

func (h *history) boundary(name string) (members map[string]bool) {
	if h.members[name] == nil {
		h.members[name] = map[string]bool{}
	}
	return h.members[name]
}

// prepend adds an earlier span to a list that has the latest first, and joins those that touch.
func prepend(spans []Span, earlier Span) []Span {
	if n := len(spans); n > 0 && spans[n-1].FromMS == earlier.ToMS {
		spans[n-1].FromMS = earlier.FromMS
		return spans
	}
	return append(spans, earlier)
}

// history goes back from the rules of the index through the changes, which reach from the start
// of the period to the index, and sets r.Changes and r.Regions. Nothing is known about the rules
// before knownMS.
func (r *Report) history(x *attestindex.Index, changes []Change, knownMS int64) *history {
	state := rules{map[string]attestindex.Region{}, map[string]bool{}}
	for _, region := range x.Regions {
		state.regions[region.Name] = region
	}
	for _, service := range x.Exceptions {
		state.exceptions[service] = true
	}
	for n := len(changes); n > 0 && changes[n-1].TimeMS > r.ToMS; n-- {
		state.undo(changes[n-1])
		changes = changes[:n-1]
	}
	for len(changes) > 0 && changes[0].TimeMS < r.FromMS {
		changes = changes[1:]
	}
	r.Changes, r.Regions = append([]Change{}, changes...), []attestindex.Region{}
	h := &history{existed: map[string][]Span{}, excepted: map[string][]Span{}, members: map[string]map[string]bool{}}
	if knownMS <= r.ToMS {
		for _, name := range slices.Sorted(maps.Keys(state.regions)) {
			r.Regions = append(r.Regions, state.regions[name])
		}
		end := r.ToMS
		for _, c := range slices.Backward(changes) {
			start := max(min(c.TimeMS, end), knownMS) // the store's clock can step back
			h.note(state, Span{FromMS: start, ToMS: end})
			state.undo(c)
			end = start
		}
		h.note(state, Span{FromMS: knownMS, ToMS: end})
	}
	return h
}

func (r *Report) addRules(x *attestindex.Index, changes []Change, knownMS int64) {
	h := r.history(x, changes, knownMS)
	for _, span := range h.unrecorded {
		r.addTimeGap(Gap{Reason: gapNoRegions, Span: span})
	}
	r.addBoundaries(h, knownMS)
	r.addExceptions(h)
}

func (r *Report) addTimeGap(g Gap) {
	endsWithRestore := slices.ContainsFunc(r.Changes, func(c Change) bool { return c.restored && c.TimeMS == g.ToMS })
	for _, loss := range r.Gaps {
		if endsWithRestore && loss.Reason == residency.Restored && loss.Overlaps(g.Span) { // the rules of that time are unknown
			g.ToMS = min(g.ToMS, loss.FromMS)
		}
	}
	if g.FromMS < g.ToMS {
		g.Risk = residency.MayCross
		r.Gaps = append(r.Gaps, g)
	}
}

func (r *Report) addBoundaries(h *history, knownMS int64) {
	for _, f := range r.Flows {
		if f.Boundary != "" {
			h.boundary(f.Boundary)
		}
	}
	r.Boundaries = []Boundary{}
	for _, name := range slices.Sorted(maps.Keys(h.members)) {
		regions := append([]string{}, slices.Sorted(maps.Keys(h.members[name]))...)
		r.Boundaries = append(r.Boundaries, Boundary{name, regions, r.changedAfterFirstCall(name, h.existed[name])})
		end := r.ToMS
		for _, span := range h.existed[name] {
			r.addTimeGap(Gap{Reason: gapNoBoundary, Boundary: name, Span: Span{FromMS: span.ToMS, ToMS: end}})
			end = span.FromMS
		}
		if !r.defaultStart || h.existed[name] == nil { // by default, each boundary has its own start
			r.addTimeGap(Gap{Reason: gapNoBoundary, Boundary: name, Span: Span{FromMS: knownMS, ToMS: end}})
		}
	}
}

// changedAfterFirstCall leaves out the changes that created or ended the boundary, which are gaps.
func (r *Report) changedAfterFirstCall(boundary string, existed []Span) bool {
	in := func(region *attestindex.Region) bool { return region != nil && region.Boundary == boundary }
	var calls Span
	for _, f := range r.Flows {
		if f.Boundary == boundary {
			calls.Include(f.Span)
		}
	}
	return calls.FromMS != 0 && slices.ContainsFunc(r.Changes, func(c Change) bool {
		within := func(s Span) bool { return s.FromMS < c.TimeMS && c.TimeMS < s.ToMS }
		return in(c.before) != in(c.after) && c.TimeMS >= calls.FromMS+callPrecisionMS && slices.ContainsFunc(existed, within)
	})
}

func (r *Report) addExceptions(h *history) {
	r.Exceptions = []Exception{}
	for _, service := range slices.Sorted(maps.Keys(h.excepted)) {
		for _, span := range slices.Backward(h.excepted[service]) {
			e := Exception{Service: service, Span: span}
			for _, c := range r.Changes {
				if c.granted && c.Name == service && c.TimeMS == span.FromMS {
					e.Actor = c.Actor
				}
			}
			r.Exceptions = append(r.Exceptions, e)
		}
	}
}
