package residencyreport

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/dodona-project/dodona/internal/attestindex"
	"github.com/dodona-project/dodona/internal/residency"
)

// The picture has a row for each region, with its callers on the left and its endpoints on the
// right. A band encloses the rows of a boundary, so a call that left is a line that leaves a band.
// host/console/src/flow-picture.ts has the same layout, and a browser test compares the two.

const (
	maxRows      = 12 // beyond these, each band has one row
	maxRowLines  = 24
	maxLines     = 48 // beyond this, the least serious are omitted
	maxLabel     = 22 // characters
	portHeight   = 20
	bandHeading  = 28
	spacing      = 8
	pictureStart = 24

	// These sort after every name.
	bandNone    = "~1"
	bandUnknown = "~2"
)

type picture struct {
	Height    int
	Bands     []band
	Rows      []row
	Lines     []line // the most serious last, so that they are on top
	Legend    []tone
	Collapsed bool
	Omitted   int
}

type band struct {
	Label     string
	Class     string
	Y, Height int
}

type row struct {
	Label, Title     string
	Y, Height, TextY int
}

type line struct {
	Tone, Label, Path, Arrow string
	Width, PillY, PillWidth  int
	LabelX, LabelY           int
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

func draw(flows []Flow, regions []attestindex.Region) picture {
	boundaryOf, places, counts := map[string]string{}, map[place]bool{}, map[edge]uint64{}
	for _, r := range regions {
		boundaryOf[r.Name] = r.Boundary
		places[place{cmp.Or(r.Boundary, bandNone), r.Name}] = true
	}
	increase := func(counts map[edge]uint64, e edge, n uint64) {
		sum := counts[e]
		residency.Add(&sum, n)
		counts[e] = sum
	}
	for _, f := range flows {
		e := edgeOf(f, boundaryOf)
		places[e.from], places[e.to] = true, true
		increase(counts, e, f.Count)
	}
	var p picture
	if len(places) > maxRows || len(counts) > maxRowLines {
		merged, sums := mergeBands(places), map[edge]uint64{}
		for e, n := range counts {
			increase(sums, edge{merged[e.from.band], merged[e.to.band], e.tone}, n)
		}
		p.Collapsed, counts = len(merged) < len(places), sums
		clear(places)
		for _, only := range merged {
			places[only] = true
		}
	}
	position := func(a, b edge) int {
		return cmp.Or(comparePlaces(a.from, b.from), comparePlaces(a.to, b.to), cmp.Compare(severity(b.tone), severity(a.tone)))
	}
	edges := slices.SortedFunc(maps.Keys(counts), func(a, b edge) int {
		return cmp.Or(cmp.Compare(severity(a.tone), severity(b.tone)), cmp.Compare(counts[b], counts[a]), position(a, b))
	})
	p.Omitted = max(0, len(edges)-maxLines)
	edges = edges[:len(edges)-p.Omitted]
	starts, ends := p.layOut(slices.SortedFunc(maps.Keys(places), comparePlaces), slices.SortedFunc(slices.Values(edges), position))
	p.addLines(edges, counts, starts, ends)
	return p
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

// layOut adds the bands and rows, and returns the heights at which each edge starts and ends.
func (p *picture) layOut(places []place, edges []edge) (starts, ends map[edge]int) {
	starts, ends = map[edge]int{}, map[edge]int{}
	y := pictureStart - spacing
	for i, at := range places {
		if i == 0 || at.band != places[i-1].band {
			p.Bands = append(p.Bands, bandOf(at.band, y+spacing))
			y += spacing + bandHeading
		}
		outgoing := slices.DeleteFunc(slices.Clone(edges), func(e edge) bool { return e.from != at })
		incoming := slices.DeleteFunc(slices.Clone(edges), func(e edge) bool { return e.to != at })
		height := max(len(outgoing), len(incoming), 1)*portHeight + 2*spacing
		assign := func(ports map[edge]int, edges []edge) {
			for j, e := range edges {
				ports[e] = y + height/2 + (2*j+1-len(edges))*portHeight/2
			}
		}
		assign(starts, outgoing)
		assign(ends, incoming)
		name := cmp.Or(at.region, "region unknown")
		p.Rows = append(p.Rows, row{shorten(name), name, y, height, y + height/2 + 5})
		y += height + spacing
		last := &p.Bands[len(p.Bands)-1]
		last.Height = y - last.Y
	}
	p.Height = y + 2
	return starts, ends
}

func bandOf(name string, y int) band {
	switch name {
	case bandNone:
		return band{Label: "In no boundary", Class: "open", Y: y}
	case bandUnknown:
		return band{Label: "Location unknown", Class: "open", Y: y}
	}
	return band{Label: "Boundary " + shorten(name), Class: "closed", Y: y}
}

func (p *picture) addLines(edges []edge, counts map[edge]uint64, starts, ends map[edge]int) {
	largest := uint64(1)
	for _, e := range edges {
		largest = max(largest, counts[e])
	}
	for _, e := range slices.Backward(edges) {
		t, from, to := tones[severity(e.tone)], starts[e], ends[e]
		label := Number(counts[e]) + t.Suffix
		half := 7*len(label)/2 + 8
		p.Lines = append(p.Lines, line{
			Tone: t.Name, Label: label, PillY: from - 8, PillWidth: 2 * half, LabelX: 194 + half, LabelY: from + 4,
			Path:  fmt.Sprintf("M186 %[1]dH340C450 %[1]d 450 %[2]d 560 %[2]dH564", from, to),
			Arrow: fmt.Sprintf("M563 %dl11 6l-11 6z", to-6),
			Width: 2 + int(3*math.Sqrt(float64(counts[e])/float64(largest))),
		})
		if !slices.Contains(p.Legend, t) {
			p.Legend = slices.Insert(p.Legend, 0, t)
		}
	}
}

// shorten keeps both ends of a long name, because names often differ only at the end.
func shorten(name string) string {
	runes := []rune(name)
	if len(runes) <= maxLabel {
		return name
	}
	return string(runes[:maxLabel/2]) + "…" + string(runes[len(runes)-maxLabel/2+1:])
}
