package render

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/uncaught"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A report is the content of dona rollout report.
type report struct {
	title  string
	facts  []string
	tables []*table
}

// RolloutReport shows a rollout's verdict and evidence on a terminal.
func (s Style) RolloutReport(d *donav1.RolloutDetail, failed ...FailedCheck) []string {
	r := newReport(d, Clean)
	out := append([]string{s.paint(stateColor(d.GetStatus().GetState()), r.title)}, r.facts...)
	// In a pipe, a script's output ends the report, because callers cut the report at its heading.
	isLast := func(f FailedCheck) bool { return s.Width == 0 && f.IsScript() }
	for _, f := range failed {
		if !isLast(f) {
			out = append(out, f.outputBlock()...)
		}
	}
	for _, t := range r.tables {
		out = append(append(out, ""), t.lines(s)...)
	}
	out = append(out, testMessage(d.GetStatus(), Clean)...)
	if advice := AcceptAdvice(d.GetStatus()); len(advice) > 0 {
		out = slices.Concat(out, []string{""}, advice)
	}
	for _, f := range failed {
		if isLast(f) {
			out = append(out, f.outputBlock()...)
		}
		out = append(out, f.advice(Clean)...)
	}
	return out
}

// MarkdownReport is RolloutReport as GitHub Flavored Markdown.
func MarkdownReport(d *donav1.RolloutDetail, failed ...FailedCheck) []string {
	r := newReport(d, codeSpan)
	out := []string{"### " + r.title, ""}
	for _, fact := range r.facts {
		out = append(out, "- "+fact)
	}
	for _, f := range failed {
		out = append(out, f.markdownBlock()...)
	}
	for _, t := range r.tables {
		out = append(out, "")
		for i, row := range t.rows {
			out = append(out, "| "+strings.Join(row, " | ")+" |")
			if i == 0 {
				out = append(out, strings.Repeat("|---", len(row))+"|")
			}
		}
	}
	out = append(out, testMessage(d.GetStatus(), codeSpan)...)
	if advice := AcceptAdvice(d.GetStatus()); len(advice) > 0 { // no line of it can start with a fence
		out = slices.Concat(out, []string{"", "```text"}, advice, []string{"```"})
	}
	for _, f := range failed {
		out = append(out, f.advice(commandSpan)...)
	}
	return append(out, "")
}

// spanDelimiters percent-encodes what would end a code span or a table cell. Renderers disagree
// about backslash escapes there.
var spanDelimiters = strings.NewReplacer("`", "%60", "|", "%7C")

// codeSpan prevents all markup, including automatic links and mentions, which escapes do not.
func codeSpan(text string) string {
	if text == "" {
		return ""
	}
	return "`" + spanDelimiters.Replace(Clean(text)) + "`"
}

// newReport passes all untrusted text, such as paths, through quote.
func newReport(d *donav1.RolloutDetail, quote func(string) string) *report {
	st := d.GetStatus()
	r := &report{}
	r.title = fmt.Sprintf("%s %s -> %s: %s", quote(st.GetService()), quote(st.GetStableVariant()), quote(st.GetCanaryVariant()), State(st.GetState()))
	r.fact("Reason", quote(withoutAcceptAdvice(st, shortReason(st))))
	r.fact("Warning", quote(attention(st)))
	for _, warning := range st.GetWarnings() {
		r.fact("Warning", quote(warning))
	}
	for _, detail := range st.GetSummary().GetDetails() { // alarms that a terminal's status omits
		if detail != st.GetAlarm() && !slices.Contains(st.GetWarnings(), detail) {
			r.fact("Warning", quote(detail))
		}
	}
	r.fact("After promotion", quote(st.GetAfterPromotion().GetSummary()))
	r.fact("Difference", quote(st.GetDifference()))
	r.fact("Not compared", quote(strings.Join(d.GetComparison().GetAccepted(), ", ")))
	r.fact("Rollout", quote(st.GetId()))
	r.fact("Time", timeLeft(st))
	if end := d.GetEndedUnixMs(); end > 0 {
		r.fact("Duration", time.UnixMilli(end).Sub(time.UnixMilli(d.GetStartedUnixMs())).Round(time.Second).String())
	}
	r.fact("Promotion", promotedFact(d, quote))
	if d.GetCurrent() {
		r.fact("Bake", quote(st.GetBake().GetSummary()))
		r.fact("Next", nextAction(st, quote))
	}
	promoted := promotedTable(d, quote)
	if failedAfterPromotion(st) && len(promoted.rows) == 1 { // the steps alone would contradict the reason
		return r
	}

	traffic := &table{right: columns(2, 3)}
	traffic.add("Traffic", "Measure", quote(st.GetStableVariant())+" (stable)", quote(st.GetCanaryVariant())+" (canary)")
	all := d.GetComparison().GetAll()
	if d.GetComparison() == nil {
		all = totalsOf(d)
	}
	compareRows(traffic, "All routes", all)
	compareRows(traffic, "xDS and third-party callers", d.GetComparison().GetUnidentified())
	for _, route := range slices.Concat(d.GetComparison().GetRoutes(), d.GetComparison().GetRejectedRoutes()) {
		compareRows(traffic, quote(route.GetRoute()), route)
	}
	if c := d.GetComparison(); lostSessions(c.GetAfterCanary().GetStable()) {
		compareRows(traffic, "First request after stable", c.GetAfterStable())
		compareRows(traffic, "First request after canary", c.GetAfterCanary())
	}
	if len(traffic.rows) == 1 {
		r.fact("Traffic", "no requests were recorded during the rollout")
	}
	checks := &table{}
	checks.add("Check", "Result", "Detail")
	for _, a := range applicableChecks(st) {
		checks.add(quote(checkName(a)), checkResult(st, a), quote(checkDetail(st, a)))
	}
	tables := []*table{traffic, promoted, failedRoutesTable(d.GetComparison(), quote), errorsTable(d.GetComparison(), quote), opinionsTable(d.GetComparison(), quote), checks, testsTable(st, quote)}
	r.tables = slices.DeleteFunc(tables, func(t *table) bool { return len(t.rows) == 1 })
	return r
}

// nextAction is what a user can do after the service's latest rollout has ended.
func nextAction(st *donav1.RolloutStatus, quote func(string) string) string {
	switch st.GetState() {
	case donav1.RolloutStatus_STATE_ROLLED_BACK:
		if st.GetAfterPromotion().GetState() == donav1.AfterPromotionStatus_STATE_RESTORED_BREACHES {
			return "look for a cause outside this release; to try this version again, first run: " + quote("dona rollout lift "+st.GetService()+" "+st.GetCanaryVariant())
		}
		if len(AcceptAdvice(st)) > 0 {
			return "release a fix under a new name, or accept the differences as shown below"
		}
		return "release a fix under a new name; to try this version again, first run: " + quote("dona rollout lift "+st.GetService()+" "+st.GetCanaryVariant())
	case donav1.RolloutStatus_STATE_PROMOTED:
		return "if you need to go back, run: " + quote("dona rollout rollback "+st.GetService())
	}
	return ""
}

func errorsTable(c *donav1.Comparison, quote func(string) string) *table {
	t := &table{right: columns(2)}
	t.add("New uncaught error", "Place", "Count", "Difference")
	for _, e := range c.GetNewErrors() {
		t.add(quote(e.GetType()), quote(e.GetPlace()), fmt.Sprint(e.GetCount()), quote(uncaught.Difference(e)))
	}
	return t
}

func failedRoutesTable(c *donav1.Comparison, quote func(string) string) *table {
	t := &table{right: columns(2, 3, 4)}
	t.add("Never worked on the canary", "Symptom", "Canary failed", "Stable worked", "Stable failed")
	for _, f := range c.GetFailedRoutes() {
		t.add(quote(f.GetRoute()), quote(f.GetSymptom()), fmt.Sprint(f.GetFailures()), fmt.Sprint(f.GetStableSuccesses()), fmt.Sprint(f.GetStableFailures()))
	}
	return t
}

// opinionsTable has no rows unless a proxy repeated a request.
func opinionsTable(c *donav1.Comparison, quote func(string) string) *table {
	t := &table{right: columns(1, 2, 3)}
	t.add("Second opinions", "Canary worked", "Only stable worked", "Neither worked")
	for _, o := range c.GetSecondOpinions() {
		if o.GetDiffered()+o.GetAgreed() > 0 {
			t.add(cmp.Or(quote(o.GetRoute()), "All routes"), fmt.Sprint(o.GetNormal()), fmt.Sprint(o.GetDiffered()), fmt.Sprint(o.GetAgreed()))
		}
	}
	return t
}

// lostSessions reports whether any of the visitors was rejected or redirected.
func lostSessions(c *donav1.Cohort) bool {
	return slices.ContainsFunc(c.GetSymptoms(), func(s *donav1.SymptomCount) bool {
		return s.GetSymptom() == classify.Denied.String() || s.GetSymptom() == classify.Redirect.String()
	})
}

func (r *report) fact(name, text string) {
	if text != "" {
		r.facts = append(r.facts, name+": "+text)
	}
}

// totalsOf adds up the chart of a rollout, which every gate records.
func totalsOf(d *donav1.RolloutDetail) *donav1.ComparedTraffic {
	sum := func(variant func(*donav1.RolloutPoint) *donav1.VariantStats) *donav1.Cohort {
		c := &donav1.Cohort{Symptoms: []*donav1.SymptomCount{{Symptom: "failure"}}}
		for _, p := range d.GetPoints() {
			if d.GetEndedUnixMs() == 0 || p.GetUnixMs() <= d.GetEndedUnixMs() {
				c.Requests += variant(p).GetRequests()
				c.Symptoms[0].Requests += variant(p).GetErrors()
			}
		}
		return c
	}
	return &donav1.ComparedTraffic{Stable: sum((*donav1.RolloutPoint).GetStable), Canary: sum((*donav1.RolloutPoint).GetCanary)}
}

// compareRows adds a row for each measure that either variant has.
func compareRows(t *table, label string, traffic *donav1.ComparedTraffic) {
	stable, canary := traffic.GetStable(), traffic.GetCanary()
	if stable.GetRequests()+canary.GetRequests() == 0 {
		return
	}
	t.add(label, "requests", fmt.Sprint(stable.GetRequests()), fmt.Sprint(canary.GetRequests()))
	_, stableVisitors := comparison.Visitors(traffic, false, "")
	_, canaryVisitors := comparison.Visitors(traffic, true, "")
	// A client that keeps no cookies gets a new unit with every request.
	visitors := stableVisitors + canaryVisitors
	sticky := visitors > 0 && visitors < stable.GetRequests()+canary.GetRequests()
	if sticky {
		t.add("", "visitors", fmt.Sprint(stableVisitors), fmt.Sprint(canaryVisitors))
	}
	if stable.GetP50Us()+canary.GetP50Us() > 0 {
		t.add("", "p50 / p90 / p99", cohortLatency(stable), cohortLatency(canary))
	}
	listed := map[string]bool{}
	for _, s := range slices.Concat(canary.GetSymptoms(), stable.GetSymptoms()) {
		if name := s.GetSymptom(); !listed[name] {
			listed[name] = true
			t.add("", Clean(name), symptomShare(traffic, false, name, sticky), symptomShare(traffic, true, name, sticky))
		}
	}
}

func cohortLatency(c *donav1.Cohort) string {
	if c.GetP50Us() == 0 {
		return "-"
	}
	p99 := "-" // earlier releases stored none
	if c.GetP99Us() > 0 {
		p99 = fmt.Sprintf("%.1f", float64(c.GetP99Us())/1000)
	}
	return fmt.Sprintf("%.1f / %.1f / %s ms", float64(c.GetP50Us())/1000, float64(c.GetP90Us())/1000, p99)
}

func symptomShare(traffic *donav1.ComparedTraffic, canary bool, symptom string, sticky bool) string {
	c := traffic.GetStable()
	if canary {
		c = traffic.GetCanary()
	}
	for _, s := range c.GetSymptoms() {
		if s.GetSymptom() != symptom || s.GetRequests() == 0 {
			continue
		}
		text := fmt.Sprintf("%d (%.3g%%)", s.GetRequests(), 100*float64(s.GetRequests())/float64(c.GetRequests()))
		if affected, _ := comparison.Visitors(traffic, canary, symptom); sticky && affected > 0 {
			text += ", " + count(int(affected), "visitor")
		}
		return text
	}
	return "0"
}
