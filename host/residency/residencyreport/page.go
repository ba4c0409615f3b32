package residencyreport

import (
	"bytes"
	"cmp"
	_ "embed"
	"html/template"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol/attestindex"
	"github.com/dodona-project/dodona/internal/protocol/residency"
)

var (
	//go:embed page.html
	pageHTML string
	//go:embed page.css
	pageCSS string
	//go:embed picture.css
	pictureCSS string
)

// Limits of the page's tables. The JSON output has every row.
const (
	maxFindingRows = 50
	maxTotalRows   = 200
	maxGapRows     = 15
	// overviewAbove is the number of rows above which the totals also have sums by service and by caller.
	overviewAbove = 25
)

var headlines = map[Verdict]tone{
	Crossed:     {Name: "left", Label: "Calls left their boundary"},
	Excepted:    {Name: "excepted", Label: "Calls left under an exception"},
	Transition:  {Name: "unproven", Label: "Calls went outside during a rule change"},
	Unknown:     {Name: "unproven", Label: "Cannot tell"},
	Unproven:    {Name: "unproven", Label: "No crossing recorded, but not everything is proven"},
	NothingLeft: {Name: "stayed", Label: "No call left, but the totals are a minimum"},
	Contained:   {Name: "stayed", Label: "No call left, and the totals are complete"},
}

// Headline returns the verdict in a few words, and the name of its tone.
func (r *Report) Headline() (label, tone string) {
	return headlines[r.Verdict].Label, headlines[r.Verdict].Name
}

// lightDark matches the console's pairs of colors. The page uses the first, so that older browsers
// and converters to PDF can show it.
var lightDark = regexp.MustCompile(`light-dark\((#\w+), #\w+\)`)

// page is what the template renders.
type page struct {
	*Report
	Style     template.CSS
	Headline  tone
	Unproven  uint64
	Unbounded uint64     // of the unproven calls, those from outside the boundary
	Exceeds   bool       // the totals have calls from outside the period
	Left      []findings // one for each status
	Doubts    []findings
	Overviews []overview
	All       table
	Legend    []*status // of All
	GapGroups []gapTable
	Entries   uint64
	Deleted   []string
}

// A table is the first rows of a list of flows.
type table struct {
	Rows      []tableRow
	More      uint64 // rows
	MoreCalls uint64
}

type tableRow struct {
	Flow
	Status *status
}

type findings struct {
	*status
	table
	Calls uint64
}

type gapTable struct {
	gapGroup
	More       uint64
	HasSubject bool
}

type overview struct {
	Title string
	Sums  []sum
}

// A sum has the calls of one service or caller, in the order of the tones.
type sum struct {
	Name   string
	Calls  uint64
	ByTone []uint64
}

// HTML returns the report as a page without scripts or external resources.
func (r *Report) HTML() ([]byte, error) {
	t, err := template.New("page").Funcs(template.FuncMap{
		"number": Number, "counted": counted, "time": Time, "span": spanText,
		"actor": func(id string) string { return strings.TrimPrefix(id, "spiffe://"+r.TrustDomain+"/") },
		"join":  strings.Join, "tones": func() []tone { return tones },
	}).Parse(pageHTML)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	err = t.Execute(&out, r.page())
	return out.Bytes(), err
}

func (r *Report) page() *page {
	p := &page{
		Report: r, Style: template.CSS(pageCSS + lightDark.ReplaceAllString(pictureCSS, "$1")), //nolint:gosec // embedded files
		Headline: headlines[r.Verdict], Unproven: r.Totals.Doubtful,
	}
	residency.Add(&p.Unproven, r.Totals.Declared)
	residency.Add(&p.Unproven, r.Totals.Transition)
	proven := r.Totals.Inside + r.Totals.Crossing + r.Totals.Exception
	p.Unbounded = p.Unproven - min(p.Unproven, r.Totals.Bounded-proven)
	p.Exceeds = r.exceedsPeriod(r.Counted)
	flows := mergeFlows(r.Flows)
	for _, s := range statuses {
		own := slices.DeleteFunc(slices.Clone(flows), func(f Flow) bool { return f.status != s })
		if len(own) == 0 {
			continue
		}
		p.Legend = append(p.Legend, s)
		switch {
		case s.Tone == "left", s.Tone == "excepted", s.Name == "transition":
			p.Left = append(p.Left, findings{s, tableOf(own, maxFindingRows), callsOf(own)})
		case s.Tone == "unproven":
			p.Doubts = append(p.Doubts, findings{s, tableOf(own, maxGapRows), callsOf(own)})
		}
	}
	p.All = tableOf(flows, maxTotalRows)
	slices.SortStableFunc(p.All.Rows, func(a, b tableRow) int {
		return cmp.Or(cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.Service, b.Service), cmp.Compare(a.CallerRegion, b.CallerRegion))
	})
	if len(flows) > overviewAbove {
		p.Overviews = []overview{
			sumBy("service", flows, func(f Flow) string { return f.Service }),
			sumBy("caller", flows, func(f Flow) string { return f.Caller }),
		}
	}
	for _, group := range r.gapGroups() {
		shown := min(len(group.Gaps), maxGapRows)
		t := gapTable{gapGroup: gapGroup{group.gapKind, group.Gaps[:shown]}, More: uint64(len(group.Gaps) - shown)}
		t.HasSubject = slices.ContainsFunc(t.Gaps, func(g Gap) bool { return g.Subject() != "" })
		p.GapGroups = append(p.GapGroups, t)
	}
	for _, chain := range r.Chains {
		p.Entries += chain.Entries
		if chain.Deleted {
			p.Deleted = append(p.Deleted, chain.Name)
		}
	}
	return p
}

// RegionsByBoundary lists the regions without a boundary last.
func (p *page) RegionsByBoundary() []attestindex.Region {
	return slices.SortedStableFunc(slices.Values(p.Regions), func(a, b attestindex.Region) int {
		return cmp.Compare(cmp.Or(a.Boundary, bandNone), cmp.Or(b.Boundary, bandNone))
	})
}

// mergeFlows joins the flows that differ only in what the page does not show.
func mergeFlows(flows []Flow) []Flow {
	var merged []Flow
	index := map[[6]string]int{}
	for _, f := range flows {
		key := [6]string{f.Service, f.Caller, f.CallerRegion, f.Boundary, f.EndpointRegion, f.Status}
		i, found := index[key]
		if !found {
			index[key], merged = len(merged), append(merged, f)
			continue
		}
		residency.Add(&merged[i].Count, f.Count)
		residency.Add(&merged[i].Failed, f.Failed)
		residency.Add(&merged[i].Open, f.Open)
		merged[i].Include(f.Span)
	}
	slices.SortFunc(merged, compareFlows)
	return merged
}

func tableOf(flows []Flow, limit int) table {
	shown := min(len(flows), limit)
	t := table{More: uint64(len(flows) - shown), MoreCalls: callsOf(flows[shown:])}
	for _, f := range flows[:shown] {
		t.Rows = append(t.Rows, tableRow{f, f.status})
	}
	return t
}

func callsOf(flows []Flow) (calls uint64) {
	for _, f := range flows {
		residency.Add(&calls, f.Count)
	}
	return calls
}

func sumBy(title string, flows []Flow, nameOf func(Flow) string) overview {
	byName := map[string]*sum{}
	for _, f := range flows {
		name := nameOf(f)
		if byName[name] == nil {
			byName[name] = &sum{Name: name, ByTone: make([]uint64, len(tones))}
		}
		residency.Add(&byName[name].Calls, f.Count)
		residency.Add(&byName[name].ByTone[severity(f.status.Tone)], f.Count)
	}
	o := overview{Title: title}
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		o.Sums = append(o.Sums, *byName[name])
	}
	return o
}

// spanText leaves out what the two times have in common.
func spanText(s Span) string {
	from, to := strings.TrimSuffix(Time(s.FromMS), " UTC"), strings.TrimSuffix(Time(s.ToMS), " UTC")
	if from == to {
		return from
	}
	return from + " to " + strings.TrimPrefix(to, from[:len(from)-len("15:04:05")])
}
