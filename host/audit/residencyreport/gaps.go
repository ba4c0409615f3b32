package residencyreport

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/internal/residency"
)

// A Gap is a reason why calls may be missing from the totals, or may not have followed the rules.
type Gap struct {
	Reason       residency.Reason `json:"reason"`
	Service      string           `json:"service,omitempty"`
	Caller       string           `json:"caller,omitempty"`
	CallerRegion string           `json:"caller_region,omitempty"`
	Boundary     string           `json:"boundary,omitempty"`
	Count        uint64           `json:"count,omitempty"`
	LongestMS    uint64           `json:"longest_ms,omitempty"`
	Span                          // from its first occurrence to its last
}

// The reasons that are not rows of residency.gap entries.
const (
	gapNoRegions   residency.Reason = "no_regions"
	gapNoBoundary  residency.Reason = "no_boundary"
	gapUnavailable residency.Reason = "unavailable_entries"
	gapRestored    residency.Reason = "store_adopted"
	gapLostReports residency.Reason = "lost_reports"
)

// A gapKind explains a reason. Unit names what its count counts.
type gapKind struct {
	Reason               residency.Reason
	Title, Unit, Meaning string
}

// rankOf is highest for a reason that a later version added.
func rankOf(reason residency.Reason) int {
	if i := slices.IndexFunc(gapKinds, func(k gapKind) bool { return k.Reason == reason }); i >= 0 {
		return i
	}
	return len(gapKinds)
}

func kindOf(reason residency.Reason) gapKind {
	if i := rankOf(reason); i < len(gapKinds) {
		return gapKinds[i]
	}
	return gapKind{reason, "Another kind of gap: " + string(reason), "Count", "This version of Dodona does not know it. Use a newer version."}
}

func compareGaps(a, b Gap) int {
	return cmp.Or(cmp.Compare(rankOf(a.Reason), rankOf(b.Reason)), cmp.Compare(a.Reason, b.Reason), cmp.Compare(b.Count, a.Count),
		cmp.Compare(a.Service, b.Service), cmp.Compare(a.Caller, b.Caller), cmp.Compare(a.CallerRegion, b.CallerRegion),
		cmp.Compare(a.Boundary, b.Boundary), cmp.Compare(a.FromMS, b.FromMS))
}

// A gapGroup has the gaps of one reason.
type gapGroup struct {
	gapKind
	Gaps []Gap
}

// gapGroups returns the gaps by their reasons.
func (r *Report) gapGroups() (groups []gapGroup) {
	for i, g := range r.Gaps {
		if i == 0 || g.Reason != r.Gaps[i-1].Reason {
			groups = append(groups, gapGroup{gapKind: kindOf(g.Reason)})
		}
		last := &groups[len(groups)-1]
		last.Gaps = append(last.Gaps, g)
	}
	return groups
}
