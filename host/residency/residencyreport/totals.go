package residencyreport

import (
	"slices"

	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// Totals count calls. Each is a minimum, unless [Report.Complete] is set.
type Totals struct {
	Recorded   uint64 `json:"recorded"`
	Bounded    uint64 `json:"bounded"` // of those, from callers inside the boundary
	Inside     uint64 `json:"inside"`  // confirmed by the networks of both sides
	Crossing   uint64 `json:"crossing"`
	Exception  uint64 `json:"exception"`
	Transition uint64 `json:"transition"`
	// These two include callers that may wrongly have been treated as outside the boundary.
	Declared uint64 `json:"declared"` // no network confirms a region
	Doubtful uint64 `json:"doubtful"` // a region is unknown or contradicted
	// Open is how many streams and other long calls from inside the boundary were open, at least.
	Open uint64 `json:"open"`
}

func (r *Report) sumTotals() {
	t := &r.Totals
	for _, f := range r.Flows {
		residency.Add(&t.Recorded, f.Count)
		r.Counted.Include(f.Span)
		status := f.status
		if r.concerns(f.Boundary) {
			residency.Add(&t.Bounded, f.Count)
			residency.Add(&t.Open, f.Open)
			r.bounded.Include(f.Span)
		} else if f.Boundary != "" { // what matters is only whether the caller really was elsewhere
			status = statusOf(residency.Route{Result: residency.Unbounded, CallerSource: f.CallerSource})
		}
		switch status.Name {
		case "crossing":
			residency.Add(&t.Crossing, f.Count)
		case "exception":
			residency.Add(&t.Exception, f.Count)
		case "transition":
			residency.Add(&t.Transition, f.Count)
		case "inside":
			residency.Add(&t.Inside, f.Count)
		case "declared", "declared_unbounded":
			residency.Add(&t.Declared, f.Count)
		case "unbounded":
		default:
			residency.Add(&t.Doubtful, f.Count)
		}
	}
}

// mayHaveLeft reports whether recorded calls may have left the boundary, although their result does not say so.
func (r *Report) mayHaveLeft(f Flow) bool {
	if f.Boundary != "" && !r.concerns(f.Boundary) {
		return false
	}
	switch f.status.Name {
	case "unlocated", "unrecognized":
		return true
	case "unplaced": // the caller may have been inside any boundary
		excludesEndpoint := func(b Boundary) bool { return !slices.Contains(b.Regions, f.EndpointRegion) }
		return slices.ContainsFunc(r.subjects(), excludesEndpoint)
	}
	return false
}
