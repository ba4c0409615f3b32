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
	reason               residency.Reason
	Title, Unit, Meaning string
}

var gapKinds = []gapKind{
	{gapNoRegions, "No region was defined", "", "Dodona records and restricts calls only while a region is defined. Nothing is known about the calls of this time."},
	{gapNoBoundary, "A boundary did not exist", "", "Nothing kept calls inside it during this time."},
	{gapUnavailable, "Part of the log is unavailable", "", "Older entries were deleted, or are in an archive that could not be read, and they may belong to this period. For @host, the rules of that time are unknown."},
	{gapRestored, "Dodona's database was restored or replaced", "Times", "Entries that were written before this time, but after the copy was made, are lost."},
	{residency.OlderHost, "An older Dodona server was running", "", "It neither enforced boundaries nor counted calls, so the calls of its clients may have left unrecorded."},
	{residency.XDS, "Callers that use xDS", "", "They are given only destinations inside their boundary, but do not report where their calls went. Those calls are in no total."},
	{residency.NoReports, "Callers that reported nothing", "", "They were connected, but sent no report. They made no calls, or their calls are in no total."},
	{residency.Outdated, "Callers that followed an earlier rule", "Times noticed", "They had not yet received a change of the rules, and chose destinations by the rules before it."},
	{residency.Disconnected, "Callers that lost contact", "Callers", "They stopped, or continued with the last rules that they had. Their calls are counted only if they reported them later."},
	{residency.Reconnected, "Callers that returned after losing contact", "Callers", "Until they returned, they used the last rules that they had. Some of those calls may be in no total."},
	{gapLostReports, "Reports were lost", "Reports", "Each report covers many calls. Where those calls went is unknown."},
	{residency.Dropped, "Callers discarded records", "Records", "They had no room to keep them until the next report. Where those calls went is unknown."},
	{residency.Rejected, "Reported calls were rejected", "Calls", "The reports were invalid, or concerned a service that was unknown or not available to the caller. Those calls are in no total."},
}

// rankOf is highest for a reason that a later version added.
func rankOf(reason residency.Reason) int {
	if i := slices.IndexFunc(gapKinds, func(k gapKind) bool { return k.reason == reason }); i >= 0 {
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
