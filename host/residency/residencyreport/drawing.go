package residencyreport

import (
	"cmp"
	"fmt"
	"math"
	"slices"
)

// A Drawing is the content of an SVG element, which picture.css styles.
type Drawing struct {
	Class         string
	Width, Height int
	Shapes        []Shape // later ones are on top
}

// A Shape is a path if it has Path, a text if it has Text, and otherwise a rectangle.
type Shape struct {
	Class                       string
	X, Y, Width, Height, Radius int
	Text                        string
	Path                        string
	Stroke                      int // the width of a path's line
}

const (
	portHeight   = 20
	bandHeading  = 28
	spacing      = 8
	pictureStart = 24
)

// A layout has the horizontal measures of a drawing. Shrinking the wide one for a phone would make
// its labels unreadable.
type layout struct {
	class              string
	width, margin, box int
	straight           int  // the length of a line before it bends
	maxLabel           int  // characters in a box; even
	suffixes           bool // a count also names its tone
}

var (
	wide   = layout{class: "wide", width: 760, margin: 16, box: 170, straight: 154, maxLabel: 22, suffixes: true}
	narrow = layout{class: "narrow", width: 340, margin: 7, box: 104, straight: 62, maxLabel: 14}
)

// rightX is where the endpoints' boxes begin.
func (l layout) rightX() int { return l.width - l.margin - l.box }

func (l layout) draw(g graph) Drawing {
	frames := []Shape{
		{Class: "heading", X: l.margin, Y: 14, Text: "Calls from"},
		{Class: "heading", X: l.rightX(), Y: 14, Text: "Calls to"},
	}
	var rows []Shape
	starts, ends := map[edge]int{}, map[edge]int{}
	edges := slices.SortedFunc(slices.Values(g.edges), comparePositions)
	y, band := pictureStart-spacing, 0
	for i, at := range g.places {
		if i == 0 || at.band != g.places[i-1].band {
			band = len(frames)
			frames = append(frames, l.band(g, at.band, y+spacing)...)
			y += spacing + bandHeading
		}
		outgoing := slices.DeleteFunc(slices.Clone(edges), func(e edge) bool { return e.from != at })
		incoming := slices.DeleteFunc(slices.Clone(edges), func(e edge) bool { return e.to != at })
		height := max(len(outgoing), len(incoming), 1)*portHeight + 2*spacing
		assignPorts(starts, outgoing, y+height/2)
		assignPorts(ends, incoming, y+height/2)
		rows = append(rows, l.row(at.region, y, height)...)
		y += height + spacing
		frames[band].Height = y - frames[band].Y
	}
	return Drawing{l.class, l.width, y + 2, slices.Concat(frames, rows, l.lines(g, starts, ends))}
}

// assignPorts spreads the ends of edges around the middle of a row.
func assignPorts(ports map[edge]int, edges []edge, middle int) {
	for i, e := range edges {
		ports[e] = middle + (2*i+1-len(edges))*portHeight/2
	}
}

// band returns a frame without its height, and its heading.
func (l layout) band(g graph, name string, y int) []Shape {
	class, label := "open", ""
	switch {
	case name == bandNone:
		label = "In no boundary"
	case name == bandUnknown:
		label = "Location unknown"
	case g.boundaries[name]:
		class, label = "closed", "Boundary "+shorten(name, wide.maxLabel)
	default:
		label = "Former boundary " + shorten(name, wide.maxLabel)
	}
	return []Shape{
		{Class: class, X: 2, Y: y, Width: l.width - 4, Radius: 10},
		{Class: "name", X: l.margin + 2, Y: y + 19, Text: label},
	}
}

func (l layout) row(region string, y, height int) (shapes []Shape) {
	label := shorten(cmp.Or(region, "region unknown"), l.maxLabel)
	for _, x := range []int{l.margin, l.rightX()} {
		shapes = append(shapes,
			Shape{Class: "region", X: x, Y: y, Width: l.box, Height: height, Radius: 6},
			Shape{Class: "place", X: x + l.box/2, Y: y + height/2 + 5, Text: label})
	}
	return shapes
}

// lines returns the most serious last, so that they are on top.
func (l layout) lines(g graph, starts, ends map[edge]int) (shapes []Shape) {
	largest := uint64(1)
	for _, e := range g.edges {
		largest = max(largest, g.counts[e])
	}
	left, right := l.margin+l.box, l.rightX()
	bendFrom, bendTo := left+l.straight, right-14
	middle := (bendFrom + bendTo) / 2
	pillX := left + l.margin/2
	for _, e := range slices.Backward(g.edges) {
		from, to, class := starts[e], ends[e], " tone-"+e.tone
		label := Number(g.counts[e])
		if l.suffixes {
			label += tones[severity(e.tone)].Suffix
		}
		half := 7*len(label)/2 + 8
		path := fmt.Sprintf("M%d %dH%dC%d %d %d %d %d %dh4", left, from, bendFrom, middle, from, middle, to, bendTo, to)
		stroke := 2 + int(3*math.Sqrt(float64(g.counts[e])/float64(largest)))
		shapes = append(shapes,
			Shape{Class: "line" + class, Path: path, Stroke: stroke},
			Shape{Class: "arrow" + class, Path: fmt.Sprintf("M%d %dl11 6l-11 6z", right-11, to-6)},
			Shape{Class: "pill" + class, X: pillX, Y: from - 8, Width: 2 * half, Height: 16, Radius: 8},
			Shape{Class: "count" + class, X: pillX + half, Y: from + 4, Text: label})
	}
	return shapes
}

// shorten keeps both ends of a long name, because names often differ only at the end.
func shorten(name string, limit int) string {
	runes := []rune(name)
	if len(runes) <= limit {
		return name
	}
	return string(runes[:limit/2]) + "…" + string(runes[len(runes)-limit/2+1:])
}
