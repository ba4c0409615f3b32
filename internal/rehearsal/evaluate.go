package rehearsal

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	// maxNamed is how many differences are named one by one. Beyond that, their symptom is.
	maxNamed = 8
	// maxListed is how many lines of each kind the evidence has.
	maxListed = 50
)

// Evaluate runs a rehearsal. Its value is the number of pages that work on both variants. If no
// page can be compared, it passes with the value 0, because a broken stable must not block its fix.
func Evaluate(ctx context.Context, transport http.RoundTripper, req *pluginv1.EvaluateRequest) *pluginv1.EvaluateReply {
	switch {
	case req.GetRehearsal() == nil:
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING, Detail: "select this plugin with rehearse: true or --rehearse"}
	case len(req.CanaryAddresses) == 0:
		return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING, Detail: req.CanaryVariant + " has no endpoint"}
	case len(req.StableAddresses) == 0:
		return passed(0, "nothing was compared: "+req.StableVariant+" has no endpoint")
	}
	r := newRun(transport, req)
	ctx, cancel := context.WithTimeout(ctx, timeLimit+r.warmup)
	defer cancel()
	var trend *loss
	differing := r.findDifferences(ctx)
	if len(differing) == 0 {
		trend = r.findTrend(ctx)
	}
	reply := &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_MISSING}
	switch {
	case ctx.Err() != nil:
		reply.Detail = "the pages responded too slowly to finish the rehearsal; exclude slow ones with rehearse_exclude"
	case len(differing) > 0 && r.unreachable != nil:
		reply.Detail = fmt.Sprintf("the host reaches %s, but not %s: %v", r.stable.name, r.canary.name, r.unreachable)
	case len(differing) > 0:
		reply = r.breach(differing)
	case trend != nil:
		reply.Verdict = donav1.Verdict_VERDICT_BREACH
		reply.Detail = fmt.Sprintf("%s %s; %s %s", r.canary.name, trend.what, r.stable.name, trend.stable)
		reply.Differences = []string{trend.symptom}
	default:
		reply = r.pass()
	}
	reply.Evidence = r.evidence(differing)
	return reply
}

func newRun(transport http.RoundTripper, req *pluginv1.EvaluateRequest) *run {
	in := req.Rehearsal
	r := &run{
		stable:   &variant{name: req.StableVariant, addresses: req.StableAddresses, exclude: in.Exclude, transport: transport},
		canary:   &variant{name: req.CanaryVariant, addresses: req.CanaryAddresses, exclude: in.Exclude, transport: transport},
		accepted: in.Accepted, warmup: min(time.Duration(in.WarmupSeconds)*time.Second, maxWarmup), began: time.Now(),
	}
	for _, p := range in.Pages {
		u, err := safepath.ParseURL(p.Url)
		if err != nil || safepath.Excluded(u.Path, in.Exclude) {
			continue
		}
		if u.Host == "" { // no proxy has reported the site's name yet
			u.Scheme, u.Host = "http", "localhost"
		}
		r.pages = append(r.pages, &page{Page: p, url: u})
	}
	return r
}

func passed(pages int, detail string) *pluginv1.EvaluateReply {
	return &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_PASS, Value: float64(pages), HasValue: true, Detail: detail}
}

func (r *run) pass() *pluginv1.EvaluateReply {
	working := len(r.pagesWhere(func(p *page) bool { return p.passed }))
	switch {
	case len(r.pages) == 0:
		return passed(0, "nothing was compared: every page is excluded")
	case working == 0 && r.stableProblem != "":
		return passed(0, "nothing was compared: "+r.stableProblem+"; give dona run the site's --rehearse-url, or list public pages in rehearse_paths")
	case working == 0:
		return passed(0, "nothing was compared: each page has an accepted difference, a rate limit or a redirect that is not followed")
	}
	detail := fmt.Sprintf("no difference on %s in %d requests", plural(working, "page"), r.stable.requests+r.canary.requests)
	if others := len(r.pages) - working - r.untried; others > 0 {
		detail += fmt.Sprintf("; %s could not be compared", plural(others, "page"))
	}
	if r.untried > 0 {
		detail += fmt.Sprintf("; no time for %d more", r.untried)
	}
	if notes := r.notes(); len(notes) > 0 {
		detail += "; note: " + notes[0]
	}
	return passed(working, detail)
}

// breach names only the differences with the first one's symptom, so that accepting an intended
// change does not also accept another fault.
func (r *run) breach(differing []*page) *pluginv1.EvaluateReply {
	first := differing[0]
	reply := &pluginv1.EvaluateReply{Verdict: donav1.Verdict_VERDICT_BREACH, Detail: r.describe(first)}
	var alike, others []*page
	var names []string
	for _, p := range differing {
		if p.loss.symptom != first.loss.symptom {
			others = append(others, p)
			continue
		}
		alike = append(alike, p)
		names = append(names, p.loss.symptom+":"+p.route())
	}
	reply.Differences = distinct(names)
	if len(reply.Differences) > maxNamed {
		reply.Differences = []string{first.loss.symptom}
	}
	switch more := len(alike) - 1; {
	case more == 1:
		reply.Detail += fmt.Sprintf("; %.60s differs in the same way", alike[1].url.EscapedPath())
	case more > 1:
		reply.Detail += fmt.Sprintf("; %d other pages differ in the same way, such as %.60s", more, alike[1].url.EscapedPath())
	}
	if len(others) > 0 {
		reply.Detail += fmt.Sprintf("; also, %.60s %s", others[0].url.EscapedPath(), others[0].loss.what)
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
	return fmt.Sprintf("%s %s; it %s on %s", r.describeRequest(p, r.canary), p.loss.what, cmp.Or(p.loss.stable, "works"), r.stable.name)
}

// describeRequest omits the query of a listed page, which may be confidential.
func (r *run) describeRequest(p *page, v *variant) string {
	return fmt.Sprintf("GET %.120s on %s", p.url.EscapedPath(), v.name)
}

func (r *run) notes() (notes []string) {
	for _, p := range r.pagesWhere(func(p *page) bool { return p.passed && p.lostKeys > 0 }) {
		notes = append(notes, fmt.Sprintf("%s lacks %s of %s", r.describeRequest(p, r.canary), plural(p.lostKeys, "JSON key"), r.stable.name))
	}
	return notes
}

// evidence lists paths and findings, as JSON.
func (r *run) evidence(differing []*page) []byte {
	paths := func(matches func(*page) bool) (paths []string) {
		for _, p := range r.pagesWhere(matches) {
			paths = append(paths, p.url.EscapedPath())
		}
		return paths
	}
	var differences []string
	for _, p := range differing {
		differences = append(differences, r.describe(p))
	}
	lists := map[string][]string{
		"differences":  differences,
		"notes":        r.notes(),
		"working":      paths(func(p *page) bool { return p.passed }),
		"not_compared": paths(func(p *page) bool { return !p.passed && !isSuspect(p) }),
	}
	for key, lines := range lists {
		lists[key] = append([]string{}, lines[:min(len(lines), maxListed)]...)
	}
	var text strings.Builder
	encoder := json.NewEncoder(&text)
	encoder.SetIndent("", " ")
	_ = encoder.Encode(lists) // lists of strings are always valid
	return []byte(text.String())
}

func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}
