package residencyreport

import (
	"cmp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol/residency"
)

// A Gap is a reason why calls may be missing from the totals, or may not have followed the rules.
type Gap struct {
	Reason       residency.Reason `json:"reason"`
	Service      string           `json:"service,omitempty"`
	Caller       string           `json:"caller,omitempty"`
	CallerRegion string           `json:"caller_region,omitempty"`
	Instance     string           `json:"instance,omitempty"`
	Boundary     string           `json:"boundary,omitempty"` // that it concerns; empty = any
	Risk         residency.Risk   `json:"risk"`
	Open         bool             `json:"open,omitempty"` // it had not ended when the records were fetched
	Count        uint64           `json:"count,omitempty"`
	LongestMS    uint64           `json:"longest_ms,omitempty"`
	Span                          // from its first occurrence in the period to its last

	exposedIn string // the boundary of an exposed application, if that is certain
}

// The reasons that are not rows of residency.gap entries.
const (
	gapNoRegions  residency.Reason = "no_regions"
	gapNoBoundary residency.Reason = "no_boundary"
)

// cloned does not keep the entry that the gap was read from.
func (g Gap) cloned() Gap {
	g.Reason = residency.Reason(strings.Clone(string(g.Reason)))
	for _, text := range []*string{&g.Caller, &g.CallerRegion, &g.Instance, &g.Boundary} {
		*text = strings.Clone(*text)
	}
	return g
}

// callerText is empty for a gap that concerns no caller.
func (g Gap) callerText() string {
	if g.Caller+g.CallerRegion+g.Instance == "" {
		return ""
	}
	text := cmp.Or(g.Caller, "an unnamed caller")
	if g.Instance != "" {
		text += " (" + g.Instance + ")"
	}
	if g.CallerRegion != "" {
		text += " in " + g.CallerRegion
	}
	return text
}

// Subject names the caller, service or boundary that a gap concerns, if any.
func (g Gap) Subject() string {
	switch caller := g.callerText(); {
	case g.Reason == gapNoBoundary:
		return "boundary " + g.Boundary
	case g.Reason == residency.Exposed:
		return g.exposureText()
	case caller != "" && g.Service != "":
		return caller + " calling " + g.Service
	default:
		return caller + g.Service
	}
}

// Effect says what the gap means for the conclusion.
func (g Gap) Effect() string {
	switch g.Risk {
	case residency.Uncounted:
		return "No call could leave"
	case residency.MayBeExempt:
		return "Calls may have left under an exception"
	default:
		return "Calls may have left"
	}
}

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

// compareGaps puts the most serious first.
func compareGaps(a, b Gap) int {
	risks := []residency.Risk{residency.MayCross, residency.MayBeExempt, residency.Uncounted}
	return cmp.Or(cmp.Compare(slices.Index(risks, a.Risk), slices.Index(risks, b.Risk)),
		cmp.Compare(rankOf(a.Reason), rankOf(b.Reason)), cmp.Compare(a.Reason, b.Reason), cmp.Compare(a.FromMS, b.FromMS),
		cmp.Compare(a.Subject(), b.Subject()), cmp.Compare(a.Boundary, b.Boundary), cmp.Compare(a.ToMS, b.ToMS))
}

// withoutCovered leaves out a gap for which, in this period, the same caller has a more serious one.
// A gap whose risk rose has a row for its whole time, and another from the rise on. gaps are sorted.
func withoutCovered(gaps []Gap) []Gap {
	kept := gaps[:0]
	worst := map[Gap]int{}
	for _, g := range gaps {
		key := Gap{Reason: g.Reason, Service: g.Service, Caller: g.Caller, CallerRegion: g.CallerRegion, Instance: g.Instance, Open: g.Open}
		at, found := worst[key]
		if found && !g.Risk.MayLeave() && kept[at].Contains(g.Span) {
			kept[at].Count = max(kept[at].Count, g.Count)
			continue
		}
		if !found && g.Risk.MayLeave() {
			worst[key] = len(kept)
		}
		kept = append(kept, g)
	}
	return kept
}

// A gapGroup has the gaps of one reason and risk.
type gapGroup struct {
	gapKind
	Gaps []Gap
}

// gapGroups returns the gaps by their reasons and risks.
func (r *Report) gapGroups() (groups []gapGroup) {
	for i, g := range r.Gaps {
		if i == 0 || g.Reason != r.Gaps[i-1].Reason || g.Risk != r.Gaps[i-1].Risk {
			groups = append(groups, gapGroup{gapKind: kindOf(g.Reason)})
		}
		last := &groups[len(groups)-1]
		last.Gaps = append(last.Gaps, g)
	}
	return groups
}
