package rehearsal

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	// maxNamed is how many differences are named one by one. Beyond that, their symptom is.
	maxNamed = 8
	// maxInReply is the limit of EvaluateReply.differences.
	maxInReply = 16
	// maxNotes is how many notes the detail has, apart from the first console error.
	maxNotes = 2
)

func passed(pages int, detail string) *pluginv1.EvaluateReply {
	return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS, Value: float64(pages), HasValue: true, Detail: detail}
}

func (s *summary) pass() *pluginv1.EvaluateReply {
	partly := len(s.ledger.pagesWhere(s.isPartlyCompared))
	working := len(s.ledger.working()) + partly
	causes := strings.Join(s.causes(), ", ")
	switch {
	case len(s.ledger.pages) == 0:
		return passed(0, "nothing was compared: every page is excluded")
	case working == 0 && s.baseline.lost != nil:
		return passed(0, "nothing was compared: "+s.baseline.problem)
	case working == 0 && s.login.problem != "":
		return passed(0, "nothing was compared: "+s.login.problem)
	case working == 0 && s.baseline.problem != "":
		return passed(0, "nothing was compared: "+s.baseline.problem+"; "+s.baselineAdvice())
	case working == 0:
		return passed(0, "nothing was compared: every page is untested ("+causes+")")
	}
	detail := fmt.Sprintf("no difference on %s in %d requests", report.Plural(working, "page"), s.stable.Requests+s.canary.Requests)
	if n := len(s.ledger.pagesWhere(s.ledger.isUntested)); n > 0 {
		detail += fmt.Sprintf("; %s could not be compared (%s)", report.Plural(n, "page"), causes)
	}
	notes := s.ledger.allNotes()
	shown := slices.Clone(notes[:min(len(notes), maxNotes)])
	if at := slices.IndexFunc(notes, note.isConsoleError); at >= maxNotes { // for rehearse.ConsoleError
		shown = append(shown, notes[at])
	}
	for _, n := range shown {
		detail += rehearse.NotePrefix + n.text
	}
	if more := len(notes) - len(shown); more > 0 {
		detail += "; " + report.Plural(more, "more note")
	}
	detail += s.describeCoverage()
	if partly > 0 {
		detail += fmt.Sprintf("; for %s, only the status and the files were compared", report.Plural(partly, "page"))
	}
	return passed(working, detail)
}

// isPartlyCompared reports whether a page has the same status and files, but its content was not seen.
// In a rollout that includes an empty page, which may be all that an API serves without a token.
func (s *summary) isPartlyCompared(p *page) bool {
	isUnseen := p.matched && p.outcome == untested
	if !isUnseen || p.cause == loginRequired || p.isAlternative {
		return false
	}
	return p.cause != emptyPage || !s.options.BothVersions
}

// describeCoverage continues a detail. It names the largest gap, and the evidence has the others.
func (s *summary) describeCoverage() string {
	if !s.explorer.Explores {
		return ""
	}
	text := "; compared " + s.coverage.String()
	if len(s.coverage.Skipped) > 0 {
		text += ", and not " + slices.MaxFunc(s.coverage.Skipped, func(a, b report.Gap) int { return a.Count - b.Count }).String()
	}
	return text
}

// causes counts the untested pages, as in "3: login required".
func (s *summary) causes() (lines []string) {
	pages := s.ledger.pagesWhere(s.ledger.isUntested)
	counts := map[cause]int{}
	for _, p := range pages {
		counts[p.cause]++
	}
	for _, p := range pages {
		lines = append(lines, fmt.Sprintf("%d: %s", counts[p.cause], p.cause))
	}
	return distinct(lines)
}

// breach names only the differences with the first one's symptom, so that accepting an intended
// change does not also accept another fault.
func (s *summary) breach(differing []*page) *pluginv1.EvaluateReply {
	first := differing[0]
	reply := &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_BREACH, Detail: s.ledger.describe(first)}
	var alike, others []*page
	var names []string
	for _, p := range differing {
		if p.loss.Symptom != first.loss.Symptom {
			others = append(others, p)
			continue
		}
		alike = append(alike, p)
		names = append(names, p.differences()...)
	}
	reply.Differences = distinct(names)
	if isAcceptedSingly(first.loss.Symptom) {
		reply.Differences = reply.Differences[:min(len(reply.Differences), maxInReply)]
	} else if len(reply.Differences) > maxNamed {
		reply.Differences = []string{first.loss.Symptom}
	}
	switch more := len(alike) - 1; {
	case more == 1:
		reply.Detail += fmt.Sprintf("; %.60s differs in the same way", s.ledger.nameOf(alike[1]))
	case more > 1:
		reply.Detail += fmt.Sprintf("; %d other pages differ in the same way, such as %.60s", more, s.ledger.nameOf(alike[1]))
	}
	if len(others) > 0 {
		reply.Detail += fmt.Sprintf("; also, %.60s %s", s.ledger.nameOf(others[0]), others[0].loss.What)
	}
	if s.mayRejectHost(first) {
		reply.Detail += "; " + unnamedAdvice
	}
	return reply
}

// distinct keeps the order.
func distinct(all []string) (unique []string) {
	for _, text := range all {
		if !slices.Contains(unique, text) {
			unique = append(unique, text)
		}
	}
	return unique
}
