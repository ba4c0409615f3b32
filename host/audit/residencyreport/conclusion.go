package residencyreport

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// A Verdict is the conclusion in one word.
type Verdict string

// The verdicts, of which the first that applies is given.
const (
	Crossed    Verdict = "crossed"    // calls left without an exception
	Excepted   Verdict = "exception"  // calls left under an exception
	Transition Verdict = "transition" // calls went outside while a rule was changing
	Unknown    Verdict = "unknown"    // no call from inside a boundary was recorded
	Unproven   Verdict = "unproven"   // none is known to have left, but calls or parts of the period are unproven
	Contained  Verdict = "contained"  // every recorded call stayed inside, and there is no gap
)

// Totals count calls. Each is a minimum.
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
}

// subjects returns the boundaries that the conclusion is about.
func (r *Report) subjects() []Boundary {
	return slices.DeleteFunc(slices.Clone(r.Boundaries), func(b Boundary) bool { return !r.concerns(b.Name) })
}

func (r *Report) concerns(boundary string) bool {
	return boundary != "" && (r.Boundary == "" || r.Boundary == boundary)
}

func (r *Report) unknownBoundary() error {
	var names []string
	for _, b := range r.Boundaries {
		names = append(names, b.Name)
	}
	known := "they show none"
	if len(names) > 0 {
		known = "they show " + list(names)
	}
	return &attest.Fault{Cause: fmt.Sprintf("the records show no boundary %.128q in this period; %s", r.Boundary, known)}
}

func (r *Report) sumTotals() {
	t := &r.Totals
	for _, f := range r.Flows {
		add(&t.Recorded, f.Count)
		status := f.status
		if r.concerns(f.Boundary) {
			add(&t.Bounded, f.Count)
		} else if f.Boundary != "" { // what matters is only whether the caller really was elsewhere
			status = statusOf(residency.Route{Result: residency.Unbounded, CallerSource: f.CallerSource})
		}
		switch status.Name {
		case "crossing":
			add(&t.Crossing, f.Count)
		case "exception":
			add(&t.Exception, f.Count)
		case "transition":
			add(&t.Transition, f.Count)
		case "inside":
			add(&t.Inside, f.Count)
		case "declared", "declared_unbounded":
			add(&t.Declared, f.Count)
		case "unbounded":
		default:
			add(&t.Doubtful, f.Count)
		}
	}
}

func (r *Report) conclude() {
	r.sumTotals()
	doubts := r.doubts()
	r.Verdict, r.Conclusion = r.finding(len(doubts) > 0)
	switch {
	case len(doubts) == 0:
	case r.Verdict == Unproven:
		r.Conclusion += ", but " + list(doubts)
	default:
		r.Conclusion += "; in addition, " + list(doubts)
	}
	r.Conclusion += "."
}

// finding is the main clause of the conclusion.
func (r *Report) finding(qualified bool) (Verdict, string) {
	t, subjects := r.Totals, r.subjects()
	if len(subjects) == 0 && t.Bounded == 0 {
		return Unknown, "The records show no boundary in this period, so this report cannot tell that calls stayed inside one"
	}
	subject := "a boundary"
	if len(subjects) == 1 {
		subject = "boundary " + subjects[0].Name
	}
	calls := fmt.Sprintf("%s from inside %s", counted(t.Bounded, "recorded call"), subject)
	var left []string
	verdict := Unproven
	for _, way := range []struct {
		count   uint64
		verdict Verdict
		how     string
	}{
		{t.Crossing, Crossed, "left it without an exception"},
		{t.Exception, Excepted, "left it under an exception"},
		{t.Transition, Transition, "went outside while a rule was changing"},
	} {
		if way.count > 0 && len(left) == 0 {
			verdict = way.verdict
		}
		if way.count > 0 {
			left = append(left, Number(way.count)+" "+way.how)
		}
	}
	switch {
	case len(left) > 0 && t.Crossing == 0:
		return verdict, fmt.Sprintf("Of %s, %s, and no other is known to have left", calls, strings.Join(left, ", "))
	case len(left) > 0:
		return verdict, fmt.Sprintf("Of %s, %s", calls, list(left))
	case t.Bounded == 0:
		return Unknown, fmt.Sprintf("No call from inside %s was recorded, so this report cannot tell whether anything left it", subject)
	case qualified:
		return Unproven, fmt.Sprintf("Of %s, none is known to have left it", calls)
	case t.Bounded == 1:
		return Contained, fmt.Sprintf("The %s stayed inside it", calls)
	}
	return Contained, fmt.Sprintf("All %s stayed inside it", calls)
}

// doubts are the clauses that qualify the conclusion.
func (r *Report) doubts() (clauses []string) {
	if n := r.Totals.Doubtful; n > 0 {
		clauses = append(clauses, "the origin or destination of "+counted(n, "call")+" is unproven")
	}
	if n := r.Totals.Declared; n > 0 {
		clauses = append(clauses, "no network confirms the declared regions of "+counted(n, "call"))
	}
	var unrecorded, absent []Span
	var absentNames, changed []string
	gaps := false
	for _, g := range r.Gaps {
		switch {
		case g.Reason == gapNoRegions:
			unrecorded = append(unrecorded, g.Span)
		case g.Reason != gapNoBoundary:
			gaps = true
		case r.concerns(g.Boundary):
			absent, absentNames = append(absent, g.Span), append(absentNames, g.Boundary)
		}
	}
	if gaps {
		clauses = append(clauses, "the record has gaps")
	}
	names := boundaryNames(absentNames)
	switch {
	case len(absent) > 0 && slices.Equal(absent, unrecorded):
		clauses = append(clauses, fmt.Sprintf("%s did not exist and no calls were recorded %s", names, r.during(absent)))
		unrecorded = nil
	case len(absent) > 0:
		clauses = append(clauses, fmt.Sprintf("%s did not exist %s", names, r.during(absent)))
	}
	if len(unrecorded) > 0 {
		clauses = append(clauses, "no region was defined and so no calls were recorded "+r.during(unrecorded))
	}
	for _, b := range r.subjects() {
		if b.Changed {
			changed = append(changed, b.Name)
		}
	}
	if len(changed) > 0 {
		clauses = append(clauses, "regions joined or left "+boundaryNames(changed)+" during the period")
	}
	return clauses
}

func boundaryNames(names []string) string {
	names = slices.Compact(names)
	if len(names) == 1 {
		return "boundary " + names[0]
	}
	return strconv.Itoa(len(names)) + " boundaries"
}

func (r *Report) during(spans []Span) string {
	switch s := spans[0]; {
	case len(spans) > 1:
		return "for parts of the period"
	case s.FromMS <= r.FromMS && s.ToMS >= r.ToMS:
		return "in this period"
	case s.FromMS <= r.FromMS:
		return "before " + Time(s.ToMS)
	case s.ToMS >= r.ToMS:
		return "after " + Time(s.FromMS)
	}
	return "for part of the period"
}

// Time formats Unix milliseconds for a reader who is no programmer.
func Time(ms int64) string { return time.UnixMilli(ms).UTC().Format("2 Jan 2006 15:04:05 UTC") }

// Number writes 1234567 as 1,234,567.
func Number(n uint64) string {
	text := strconv.FormatUint(n, 10)
	for i := len(text) - 3; i > 0; i -= 3 {
		text = text[:i] + "," + text[i:]
	}
	return text
}

func counted(n uint64, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return Number(n) + " " + noun + "s"
}

// list joins items as "a, b, and c".
func list(items []string) string {
	last := len(items) - 1
	if last < 2 {
		return strings.Join(items, " and ")
	}
	return strings.Join(items[:last], ", ") + ", and " + items[last]
}
