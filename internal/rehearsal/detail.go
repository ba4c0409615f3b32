package rehearsal

import (
	"cmp"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	// maxNamed is how many differences are named one by one. Beyond that, their symptom is.
	maxNamed = 8
	// maxInReply is the limit of EvaluateReply.differences.
	maxInReply = 16
	// maxNotes is how many notes the detail has.
	maxNotes = 2
)

func passed(pages int, detail string) *pluginv1.EvaluateReply {
	return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS, Value: float64(pages), HasValue: true, Detail: detail}
}

func (r *run) pass() *pluginv1.EvaluateReply {
	working := len(r.working()) + len(r.pagesWhere(r.isPartlyCompared))
	causes := strings.Join(r.causes(), ", ")
	switch {
	case len(r.pages) == 0:
		return passed(0, "nothing was compared: every page is excluded")
	case working == 0 && r.baseline.lost != nil:
		return passed(0, "nothing was compared: "+r.baseline.problem)
	case working == 0 && r.loginProblem != "":
		return passed(0, "nothing was compared: "+r.loginProblem)
	case working == 0 && r.baseline.problem != "":
		return passed(0, "nothing was compared: "+r.baseline.problem+"; "+r.baselineAdvice())
	case working == 0:
		return passed(0, "nothing was compared: every page is untested ("+causes+")")
	}
	detail := fmt.Sprintf("no difference on %s in %d requests", report.Plural(working, "page"), r.stable.Requests+r.canary.Requests)
	if n := len(r.pagesWhere(r.isUntested)); n > 0 {
		detail += fmt.Sprintf("; %s could not be compared (%s)", report.Plural(n, "page"), causes)
	}
	for _, note := range r.notes[:min(len(r.notes), maxNotes)] {
		detail += "; note: " + note
	}
	if more := len(r.notes) - maxNotes; more > 0 {
		detail += "; " + report.Plural(more, "more note")
	}
	return passed(working, detail+r.describeCoverage())
}

// isPartlyCompared reports whether a page has the same status and files, but its content was not seen.
// In a rollout that includes an empty page, which may be all that an API serves without a token.
func (r *run) isPartlyCompared(p *page) bool {
	if !p.matched || p.outcome != untested || p.cause == loginRequired {
		return false
	}
	return p.cause != emptyPage || !r.options.BothVersions
}

// describeCoverage continues a detail. It names the largest gap, and the evidence has the others.
func (r *run) describeCoverage() string {
	if !r.explorer.Explores {
		return ""
	}
	text := "; compared " + r.coverage.String()
	if len(r.coverage.Skipped) > 0 {
		text += ", and not " + slices.MaxFunc(r.coverage.Skipped, func(a, b report.Gap) int { return a.Count - b.Count }).String()
	}
	return text
}

// isUntested leaves out a page that requires a login, if it was also opened with the test account.
func (r *run) isUntested(p *page) bool {
	replaces := func(other *page) bool { return other.LoggedIn && other != p && *other.URL == *p.URL }
	isReplaced := p.cause == loginRequired && !p.Crawled && slices.ContainsFunc(r.pages, replaces)
	return p.outcome == untested && !isReplaced
}

// working names the pages that work, and once each login page that was compared in place of others.
func (r *run) working() (names []string) {
	for _, p := range r.pagesWhere(func(p *page) bool { return p.outcome == works }) {
		names = append(names, r.nameOf(p))
	}
	for _, p := range r.pagesWhere(func(p *page) bool { return p.matched && p.cause == loginRequired && !p.LoggedIn }) {
		if p.Reference == nil || !p.Reference.RequiresLogin() {
			continue
		}
		if login := r.hostOf(p.URL) + discover.Route(p.Reference.URL); !slices.Contains(names, login) {
			names = append(names, login)
		}
	}
	return names
}

// causes counts the untested pages, as in "3: login required".
func (r *run) causes() (lines []string) {
	pages := r.pagesWhere(r.isUntested)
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
func (r *run) breach(differing []*page) *pluginv1.EvaluateReply {
	first := differing[0]
	reply := &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_BREACH, Detail: r.describe(first)}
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
		reply.Detail += fmt.Sprintf("; %.60s differs in the same way", r.nameOf(alike[1]))
	case more > 1:
		reply.Detail += fmt.Sprintf("; %d other pages differ in the same way, such as %.60s", more, r.nameOf(alike[1]))
	}
	if len(others) > 0 {
		reply.Detail += fmt.Sprintf("; also, %.60s %s", r.nameOf(others[0]), others[0].loss.What)
	}
	if r.mayRejectHost(first) {
		reply.Detail += "; " + unnamedAdvice
	}
	return reply
}

// distinct keeps the order.
func distinct(all []string) (unique []string) {
	for _, s := range all {
		if !slices.Contains(unique, s) {
			unique = append(unique, s)
		}
	}
	return unique
}

// describe returns a sentence such as "GET / on v2 returns 404; it works on v1".
func (r *run) describe(p *page) string {
	text := r.describeRequest(p, r.canary) + " " + p.loss.What
	if p.loss.Symptom != classify.ChangedField { // which describes both variants
		text += fmt.Sprintf("; it %s on %s", cmp.Or(p.loss.Stable, "works"), r.stable.Name)
	}
	if p.endpoint != "" {
		text += "; the endpoint is " + p.endpoint + ", and another one works"
	}
	needsSource := p.Crawled || p.IsLinked() && p.loss.Symptom == classify.NotFound.String()
	if needsSource && r.isLinkedBy(p, discover.Canary) {
		text += "; the link is on " + r.crawl.frontier.Find(p.URL).Source
	}
	if typed := r.typedURL(p); typed != r.pathOf(p) {
		text += "; the URL is " + typed
	}
	return text
}

// typedURL is a page's path. For dona compare, it includes a listed query without its secrets.
func (r *run) typedURL(p *page) string {
	if r.options.BothVersions && p.hasListedQuery() {
		return safepath.WithoutSecrets(p.URL.RequestURI())
	}
	return p.URL.EscapedPath()
}

// pathOf includes the query only if another listed page has the same path.
func (r *run) pathOf(p *page) string {
	isTwin := func(other *page) bool {
		return other.Listed && other.URL.Path == p.URL.Path && other.URL.RawQuery != p.URL.RawQuery
	}
	if p.hasListedQuery() && slices.ContainsFunc(r.pages, isTwin) {
		return r.typedURL(p)
	}
	return p.URL.EscapedPath()
}

func (r *run) describeRequest(p *page, v *fetch.Variant) string {
	if p.Landing {
		return fmt.Sprintf("the page that follows the login at %.120s on %s", p.URL.EscapedPath(), v.Name)
	}
	return fmt.Sprintf("GET %s on %s", r.nameOf(p), v.Name)
}

// nameOf omits what may be confidential: a query that is not from a link, and the path of a page
// that is not public.
func (r *run) nameOf(p *page) string {
	switch {
	case p.Landing:
		return fmt.Sprintf("%.120s (after logging in)", p.URL.EscapedPath())
	case p.LoggedIn:
		return fmt.Sprintf("%.120s (logged in)", r.pathOf(p))
	case p.IsLinked():
		return fmt.Sprintf("%s%.120s", r.hostOf(p.URL), discover.LocalName(p.URL))
	case !p.isPublic():
		return r.hostOf(p.URL) + strings.TrimPrefix(p.route(), "GET ")
	}
	return fmt.Sprintf("%s%.120s", r.hostOf(p.URL), r.pathOf(p))
}

// hostOf returns "" for the site's main host.
func (r *run) hostOf(u *url.URL) string {
	if classify.SameHost(u, r.site) {
		return ""
	}
	return fmt.Sprintf("%.64s", u.Host)
}
