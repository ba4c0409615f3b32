package residencyreport

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/protocol/residency"
	"github.com/dodona-project/dodona/sdk/attest"
)

// A Verdict is the conclusion in one word.
type Verdict string

// The verdicts, of which the first that applies is given.
const (
	Crossed     Verdict = "crossed"      // calls left without an exception
	Excepted    Verdict = "exception"    // calls left under an exception
	Transition  Verdict = "transition"   // calls went outside while a rule was changing
	Unknown     Verdict = "unknown"      // no call from inside a boundary was recorded
	Unproven    Verdict = "unproven"     // none is known to have left, but some may have, or regions are not confirmed
	NothingLeft Verdict = "nothing_left" // no call left, but the totals are a minimum
	Contained   Verdict = "contained"    // no call left, and the totals are complete
)

// callPrecisionMS is how exactly callers report the time of a call.
const callPrecisionMS = 1000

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
	return &attest.Fault{Cause: fmt.Sprintf("the records show no boundary %.128q in this period (%s UTC); %s", r.Boundary, spanText(Span{FromMS: r.FromMS, ToMS: r.ToMS}), known)}
}

// A conclusion weighs the evidence of a report, and puts the result into sentences.
type conclusion struct {
	*Report
	subject string // "boundary eu"
	unseen  []Gap  // in which calls may have left it
	changed []string
}

func (r *Report) conclude() {
	r.sumTotals()
	c := conclusion{Report: r, subject: "a boundary"}
	subjects := r.subjects()
	if len(subjects) == 1 {
		c.subject = "boundary " + subjects[0].Name
	}
	for _, b := range subjects {
		if b.Changed {
			c.changed = append(c.changed, b.Name)
		}
	}
	r.Complete = true
	for _, g := range r.Gaps {
		elsewhere := g.Boundary != "" && !r.concerns(g.Boundary)
		if g.Reason == gapNoBoundary && elsewhere {
			continue
		}
		r.Complete = false
		if g.Risk.MayLeave() && !elsewhere && !g.staysInside(subjects) {
			c.unseen = append(c.unseen, g)
		}
	}
	r.MayHaveLeft = len(c.unseen) > 0 || slices.ContainsFunc(r.Flows, r.mayHaveLeft)
	if len(subjects) == 0 && r.Totals.Bounded == 0 {
		r.Verdict, r.Complete = Unknown, false
		const noBoundary = "The records show no boundary in this period, so this report cannot tell that calls stayed inside one."
		r.Conclusion = strings.Join(append([]string{noBoundary}, c.exposures()...), " ")
		return
	}
	r.Verdict = c.verdict()
	r.Conclusion = strings.Join(slices.Concat(c.findings(), c.unseenCalls(), c.exposures(), c.doubts(), c.coverage()), " ")
}

func (c conclusion) verdict() Verdict {
	switch t := c.Totals; {
	case t.Crossing > 0:
		return Crossed
	case t.Exception > 0:
		return Excepted
	case t.Transition > 0:
		return Transition
	case t.Bounded == 0:
		return Unknown
	case !c.proven():
		return Unproven
	case !c.Complete:
		return NothingLeft
	}
	return Contained
}

// proven reports whether every call that left is known.
func (c conclusion) proven() bool {
	confirmed := c.Totals.Doubtful == 0 && c.Totals.Declared == 0
	return confirmed && !c.MayHaveLeft && len(c.changed) == 0
}

func (c conclusion) findings() []string {
	t := c.Totals
	calls := counted(t.Bounded, "recorded call") + " from inside " + c.subject
	switch c.Verdict {
	case Unknown:
		return []string{fmt.Sprintf("No call from inside %s was recorded.", c.subject)}
	case Unproven:
		return []string{fmt.Sprintf("This report cannot tell whether calls left %s.", c.subject),
			fmt.Sprintf("Of %s, none is known to have left.", counted(t.Bounded, "recorded call"))}
	case NothingLeft:
		return []string{fmt.Sprintf("No call left %s.", c.subject), fmt.Sprintf("At least %s stayed inside it.", counted(t.Bounded, "call"))}
	case Contained:
		if t.Bounded == 1 {
			return []string{fmt.Sprintf("The %s stayed inside it.", calls)}
		}
		return []string{fmt.Sprintf("All %s stayed inside it.", calls)}
	default:
		return c.departures(calls)
	}
}

// departures has a sentence for each way in which calls left.
func (c conclusion) departures(calls string) (sentences []string) {
	for _, way := range []struct {
		count uint64
		how   string
	}{
		{c.Totals.Crossing, "left it without an exception"},
		{c.Totals.Exception, "left it under an exception"},
		{c.Totals.Transition, "went outside while a rule was changing"},
	} {
		switch {
		case way.count == 0:
		case sentences == nil:
			sentences = append(sentences, fmt.Sprintf("Of %s, %s %s.", calls, Number(way.count), way.how))
		default:
			sentences = append(sentences, fmt.Sprintf("Another %s %s.", Number(way.count), way.how))
		}
	}
	if c.proven() {
		sentences = append(sentences, "No other call left it.")
	}
	return sentences
}

// unseenCalls names the first gap in which calls may have left, and counts the others.
func (c conclusion) unseenCalls() []string {
	if len(c.unseen) == 0 {
		return nil
	}
	g := c.unseen[0]
	var sentence string
	switch caller := g.callerText(); {
	case g.Reason == gapNoRegions:
		sentence = fmt.Sprintf("No region was defined %s, so no call was restricted.", c.during(g))
	case g.Reason == gapNoBoundary:
		sentence = fmt.Sprintf("Boundary %s did not exist %s.", g.Boundary, c.during(g))
	case g.Reason == residency.Exposed:
		sentence = fmt.Sprintf("Direct connections to %s may have left unseen %s.", g.Caller, c.during(g))
	case caller != "":
		sentence = fmt.Sprintf("Calls from %s may have left unseen %s.", caller, c.during(g))
	default:
		sentence = fmt.Sprintf("%s, so calls may have left unseen %s.", kindOf(g.Reason).Title, c.during(g))
	}
	// Without a region there is no boundary either, which is not worth a mention.
	others := slices.DeleteFunc(c.unseen[1:], func(other Gap) bool {
		return g.Reason == gapNoRegions && other.Reason == gapNoBoundary && other.Span == g.Span
	})
	if len(others) == 0 {
		return []string{sentence}
	}
	return []string{sentence, fmt.Sprintf("Calls may also have left in %s.", counted(uint64(len(others)), "other gap"))}
}

func (c conclusion) during(g Gap) string {
	switch {
	case g.FromMS <= c.FromMS && g.ToMS >= c.ToMS:
		return "throughout the period"
	case g.FromMS <= c.FromMS:
		return "before " + Time(g.ToMS)
	case g.ToMS >= c.ToMS:
		return "after " + Time(g.FromMS)
	case Time(g.FromMS) == Time(g.ToMS):
		return "on " + Time(g.FromMS)
	}
	return "from " + spanText(g.Span) + " UTC"
}

func (c conclusion) doubts() (sentences []string) {
	if n := c.Totals.Doubtful; n > 0 {
		sentences = append(sentences, "The origin or destination of "+counted(n, "call")+" is unproven.")
	}
	if n := c.Totals.Declared; n > 0 {
		sentences = append(sentences, "No network confirms the declared regions of "+counted(n, "call")+".")
	}
	if n := len(c.changed); n > 0 {
		names := "boundary " + c.changed[0]
		if n > 1 {
			names = strconv.Itoa(n) + " boundaries"
		}
		sentences = append(sentences, "Regions joined or left "+names+" during the period.")
	}
	return sentences
}

// coverage says how the totals relate to the calls of the period.
func (c conclusion) coverage() (sentences []string) {
	if !c.Complete && len(c.unseen) == 0 {
		sentences = append(sentences, "The totals are a minimum, because the record has gaps.")
	}
	if c.Verdict == Contained && c.Totals.Open > 0 {
		sentences = append(sentences, "So did the streams and TCP connections that had not ended, which the total may omit.")
	}
	if c.exceedsPeriod(c.bounded) {
		sentences = append(sentences, "Calls are summed in intervals, so the totals are those of "+spanText(c.bounded)+" UTC.")
	}
	return sentences
}

func (r *Report) exceedsPeriod(calls Span) bool {
	period := Span{FromMS: r.FromMS - callPrecisionMS, ToMS: r.ToMS + callPrecisionMS}
	return !period.Contains(cmp.Or(calls, period))
}
