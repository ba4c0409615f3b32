package residencyreport

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// The picture has a row for each region, with its callers on the left and its endpoints on the
// right. A band encloses the rows of a boundary, so a call that left is a line that leaves a band.

const (
	maxRows     = 12 // beyond these, each band has one row
	maxRowLines = 24
	maxLines    = 48 // beyond this, the least serious are omitted

	// These sort after every name.
	bandNone    = "~1"
	bandUnknown = "~2"
)

// A Picture shows the calls between regions.
type Picture struct {
	Drawings []Drawing // the same for each width of screen; none if there is no region and no call
	Legend   []Term    // the tones of its lines
	Caption  string
}

// A graph is what the drawings show.
type graph struct {
	places     []place // sorted
	edges      []edge  // the most serious first
	counts     map[edge]uint64
	boundaries map[string]bool // that exist at the end of the period
}

type place struct{ band, region string }

type edge struct {
	from, to place
	tone     string
}

func comparePlaces(a, b place) int {
	return cmp.Or(cmp.Compare(a.band, b.band), cmp.Compare(a.region, b.region))
}

// edgeOf places a flow by the rules at its time if it shows them, and otherwise by boundaryOf.
func edgeOf(f Flow, boundaryOf map[string]string) edge {
	e := edge{place{cmp.Or(f.Boundary, bandNone), f.CallerRegion}, place{boundaryOf[f.EndpointRegion], f.EndpointRegion}, f.status.Tone}
	if f.Result == residency.Unplaced {
		e.from = place{band: bandUnknown}
	}
	switch {
	case f.EndpointRegion == "", f.Result == residency.Unlocated, f.EndpointSource == residency.Conflict:
		e.to = place{band: bandUnknown}
	case f.Result == residency.Inside, e.from.region == e.to.region:
		e.to.band = e.from.band
	case e.to.band == "", e.to.band == f.Boundary:
		e.to.band = bandNone
	}
	return e
}

// Picture draws the report's flows.
func (r *Report) Picture() Picture {
	boundaryOf, places, counts := map[string]string{}, map[place]bool{}, map[edge]uint64{}
	boundaries := map[string]bool{}
	for _, region := range r.Regions {
		boundaryOf[region.Name] = region.Boundary
		boundaries[region.Boundary] = true
		places[place{cmp.Or(region.Boundary, bandNone), region.Name}] = true
	}
	increase := func(counts map[edge]uint64, e edge, n uint64) {
		sum := counts[e]
		residency.Add(&sum, n)
		counts[e] = sum
	}
	for _, f := range r.Flows {
		e := edgeOf(f, boundaryOf)
		places[e.from], places[e.to] = true, true
		increase(counts, e, f.Count)
	}
	collapsed := false
	if len(places) > maxRows || len(counts) > maxRowLines {
		merged, sums := mergeBands(places), map[edge]uint64{}
		for e, n := range counts {
			increase(sums, edge{merged[e.from.band], merged[e.to.band], e.tone}, n)
		}
		collapsed, counts = len(merged) < len(places), sums
		clear(places)
		for _, only := range merged {
			places[only] = true
		}
	}
	edges := slices.SortedFunc(maps.Keys(counts), func(a, b edge) int {
		return cmp.Or(cmp.Compare(severity(a.tone), severity(b.tone)), cmp.Compare(counts[b], counts[a]), comparePositions(a, b))
	})
	g := graph{slices.SortedFunc(maps.Keys(places), comparePlaces), edges[:min(len(edges), maxLines)], counts, boundaries}
	p := Picture{Legend: g.legend(), Caption: caption(len(edges), collapsed)}
	if len(places) > 0 {
		p.Drawings = []Drawing{wide.draw(g), narrow.draw(g)}
	}
	return p
}

func comparePositions(a, b edge) int {
	return cmp.Or(comparePlaces(a.from, b.from), comparePlaces(a.to, b.to), cmp.Compare(severity(b.tone), severity(a.tone)))
}

func (g graph) legend() (legend []Term) {
	for _, t := range tones {
		if slices.ContainsFunc(g.edges, func(e edge) bool { return e.tone == t.Name }) {
			legend = append(legend, Term{Name: t.Name, Tone: t.Name, Label: t.Label})
		}
	}
	return legend
}

func caption(lines int, collapsed bool) string {
	text := "Each line shows the number of calls from a region on the left to a region on the right. " +
		"A line that starts in a blue frame and ends outside it left that boundary, or may have."
	if lines == 0 {
		text = "No calls were recorded."
	}
	if collapsed {
		text += " The regions of each boundary are drawn as one."
	}
	if lines > maxLines {
		text += fmt.Sprintf(" Lines that are not drawn, starting with the least serious: %d.", lines-maxLines)
	}
	return text
}

// mergeBands returns one place for each band.
func mergeBands(places map[place]bool) map[string]place {
	merged, size := map[string]place{}, map[string]int{}
	for p := range places {
		size[p.band]++
		if size[p.band] > 1 {
			p.region = fmt.Sprintf("%d regions", size[p.band])
		}
		merged[p.band] = p
	}
	return merged
}
