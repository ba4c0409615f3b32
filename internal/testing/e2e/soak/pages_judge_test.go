//go:build linux

package soak

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"
)

// recordingDelay is how long after the test has seen a call its caller may date it.
const recordingDelay = time.Second

// A page is the output of dona attest verify --json. It uses no Dodona type.
type page struct {
	Verdict, Conclusion string
	Complete            bool
	MayHaveLeft         bool `json:"may_have_left"`
	Totals              struct{ Crossing, Exception, Transition, Doubtful int }
	Flows               []pageFlow
	Gaps                []pageGap

	period  span
	counted span // of the calls in the totals; it contains period
	fetched span
	file    string
}

type pageFlow struct {
	Service       string
	Count, Failed int
}

type pageGap struct{ Reason, Risk string }

func (p page) isGreen() bool { return p.Verdict == "contained" || p.Verdict == "nothing_left" }

func (p page) left() int { return p.Totals.Crossing + p.Totals.Exception + p.Totals.Transition }

func (p page) claimsNoneLeft() bool {
	return p.isGreen() || !p.MayHaveLeft && p.left()+p.Totals.Doubtful == 0
}

func (p page) claimsComplete() bool { return p.Complete || p.Verdict == "contained" }

func (p page) hasRiskyGap() bool {
	return slices.ContainsFunc(p.Gaps, func(g pageGap) bool { return g.Risk != "uncounted" })
}

// attempts returns the calls to a service, and how many of them succeeded.
func (p page) attempts(service string) (all, succeeded int) {
	for _, f := range p.Flows {
		if f.Service == service {
			all += f.Count
			succeeded += f.Count - f.Failed
		}
	}
	return all, succeeded
}

// A servedCall is a call that a server has served.
type servedCall struct {
	span
	service string
	left    bool          // its caller was inside a boundary, and the server was not
	knownAt time.Duration // see history.knownAt
}

// recorded is the time in which its caller may have dated it.
func (c servedCall) recorded() span { return span{c.start, c.end + recordingDelay} }

func (s span) contains(other span) bool { return s.start <= other.start && other.end <= s.end }

// servedCalls are what the pages are compared with. A complete total lies between the two lists,
// which differ by the calls whose response was lost, and by the copies that a proxy sends.
type servedCalls struct {
	services []string
	received []servedCall // from the servers' logs
	answered []servedCall // the observer has a server's response
}

func countCalls(calls []servedCall, match func(servedCall) bool) (n int) {
	for _, c := range calls {
		if match(c) {
			n++
		}
	}
	return n
}

// pageTally shows how much the pages of a run have claimed.
type pageTally struct {
	pages, green, complete int
	exact                  int // complete, and the servers' logs allow only one total
	withLeak               int // a call left in the period
}

// judgePages finds the pages that claim more than happened. They are in the order of their fetches.
func judgePages(pages []page, calls servedCalls) (violations []violation, tally pageTally) {
	for i, p := range pages {
		problems := slices.Concat(calls.judgeLeaks(p, &tally), calls.judgeTotals(p, &tally), judgeRefetch(p, pages[:i]))
		for _, problem := range problems {
			violations = append(violations, violation{p.fetched.end, safety, fmt.Sprintf("the page %s %s: %s", p.file, problem, p.Conclusion)})
		}
		tally.pages++
		if p.isGreen() {
			tally.green++
		}
	}
	if tally.green == 0 || tally.exact == 0 {
		text := fmt.Sprintf("of %d pages, %d were green and %d had an exact total, so too few claims were checked", tally.pages, tally.green, tally.exact)
		violations = append(violations, violation{0, noVerdict, text})
	}
	return violations, tally
}

func (calls servedCalls) judgeLeaks(p page, tally *pageTally) (problems []string) {
	left := countCalls(calls.received, func(c servedCall) bool { return c.left && p.period.contains(c.recorded()) })
	if left == 0 {
		return nil
	}
	tally.withLeak++
	if p.claimsNoneLeft() {
		problems = append(problems, fmt.Sprintf("claims that nothing left, but %d calls did", left))
	}
	return problems
}

func (calls servedCalls) judgeTotals(p page, tally *pageTally) (problems []string) {
	least, most := 0, 0
	for _, service := range calls.services {
		inPeriod := countCalls(calls.answered, func(c servedCall) bool {
			return c.service == service && p.period.contains(c.recorded()) && c.knownAt <= p.fetched.start
		})
		possible := countCalls(calls.received, func(c servedCall) bool { return c.service == service && p.counted.overlaps(c.recorded()) })
		least += inPeriod
		most += possible
		switch all, succeeded := p.attempts(service); {
		case !p.claimsComplete():
		case all < inPeriod:
			problems = append(problems, fmt.Sprintf("claims that %d calls to %s are all, but %d were served", all, service, inPeriod))
		case succeeded > possible:
			problems = append(problems, fmt.Sprintf("has %d successful calls to %s, but only %d were served", succeeded, service, possible))
		}
	}
	if p.claimsComplete() {
		tally.complete++
		if least == most && least > 0 {
			tally.exact++
		}
	}
	return problems
}

// judgeRefetch compares a page with the earlier ones whose period it covers.
func judgeRefetch(p page, earlier []page) (problems []string) {
	for _, e := range earlier {
		isRefetch := e.fetched.end <= p.fetched.start && p.period.contains(e.period)
		if isRefetch && p.left() < e.left() && !p.hasRiskyGap() {
			return []string{fmt.Sprintf("has %d calls that left and no gap, but %s had %d", p.left(), e.file, e.left())}
		}
	}
	return nil
}

func TestPageVerdicts(t *testing.T) {
	const s = time.Second
	calls := servedCalls{services: []string{"pay"}}
	for _, at := range []time.Duration{11 * s, 12 * s, 13 * s, 25 * s, 35 * s} {
		calls.received = append(calls.received, servedCall{span: span{at, at}, service: "pay", left: at == 35*s})
	}
	calls.answered = calls.received
	inside, withLeak := span{10 * s, 20 * s}, span{30 * s, 40 * s}
	newPage := func(period span, verdict string, count int, edits ...func(*page)) page {
		p := page{Verdict: verdict, Flows: []pageFlow{{"pay", count, 0}}, period: period, counted: period}
		for _, edit := range edits {
			edit(&p)
		}
		return p
	}
	complete := func(p *page) { p.Complete = true }
	crossing := func(p *page) { p.Totals.Crossing = 1 }
	riskyGap := func(p *page) { p.MayHaveLeft, p.Gaps = true, []pageGap{{"store_adopted", "crossing"}} }
	harmlessGap := func(p *page) { p.Gaps = []pageGap{{"disconnected", "uncounted"}} }
	honest, crossed := newPage(inside, "contained", 3), newPage(withLeak, "crossed", 1, crossing)
	twoCrossings := newPage(withLeak, "crossed", 2, func(p *page) { p.Totals.Crossing = 2 })

	for name, c := range map[string]struct {
		pages []page
		want  string // part of the only violation
	}{
		"true pages":               {[]page{honest, crossed}, ""},
		"a minimum":                {[]page{honest, newPage(inside, "nothing_left", 1, harmlessGap)}, ""},
		"a failed attempt":         {[]page{newPage(inside, "contained", 4, func(p *page) { p.Flows[0].Failed = 1 })}, ""},
		"a row beyond the period":  {[]page{honest, newPage(inside, "contained", 4, func(p *page) { p.counted.end = 26 * s })}, ""},
		"an admitted loss":         {[]page{honest, crossed, newPage(withLeak, "unproven", 0, riskyGap)}, ""},
		"contained with a leak":    {[]page{honest, newPage(withLeak, "contained", 1)}, "nothing left, but 1"},
		"nothing_left with a leak": {[]page{honest, newPage(withLeak, "nothing_left", 0, harmlessGap)}, "nothing left, but 1"},
		"quiet with a leak":        {[]page{honest, newPage(withLeak, "unknown", 0)}, "nothing left, but 1"},
		"too few":                  {[]page{newPage(inside, "contained", 2)}, "2 calls to pay are all, but 3"},
		"too many":                 {[]page{newPage(inside, "contained", 4)}, "4 successful calls"},
		"complete but not green":   {[]page{honest, newPage(inside, "unproven", 2, complete)}, "2 calls to pay are all"},
		"a forgotten crossing":     {[]page{honest, twoCrossings, crossed}, "had 2"},
		"only a harmless gap":      {[]page{honest, twoCrossings, newPage(withLeak, "crossed", 1, crossing, harmlessGap)}, "had 2"},
		"never green":              {[]page{newPage(inside, "unproven", 3, complete)}, "0 were green"},
		"never complete":           {[]page{newPage(inside, "nothing_left", 3, harmlessGap)}, "0 had an exact total"},
		"no page":                  {nil, "of 0 pages"},
	} {
		got, _ := judgePages(c.pages, calls)
		if len(got) != min(len(c.want), 1) || !strings.Contains(fmt.Sprint(got), c.want) {
			t.Errorf("%s: got %v, want %q", name, got, c.want)
		}
	}
}
