package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"path"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
)

// recordWorking records a page that the canary serves without a loss: whether its content was
// really seen, and how that has changed.
func (r *run) recordWorking(ctx context.Context, p *page, canary *fetch.View) {
	stable := p.Reference
	isRepeat := p.matched && !p.Crawled // on another endpoint
	p.matched, p.outcome = true, works
	if p.cause = r.unseenCause(p, canary); p.cause != "" {
		p.outcome = untested
	}
	if stable != nil {
		r.noteFields(p, canary)
	}
	if !r.explorer.Explores || isRepeat {
		return
	}
	p.isAdded = stable != nil && stable.Symptom == classify.NotFound
	if (p.isAdded || p.failsOnStable) && r.mayQuote(p) {
		r.noteNewPage(p, canary)
	}
	if p.First {
		r.basePath = basePathOf(canary)
	}
	if !p.LoggedIn {
		r.rememberServed(p, canary)
	}
	if stable != nil && stable.Succeeded() && !stable.IsCopy {
		r.recordChange(ctx, p, canary)
	}
	if p.Crawled && canary.IsRendered() && r.unknownException(canary) != "" {
		r.noteOnce(p, "throws "+r.unknownException(canary))
	}
}

// unseenCause returns why a response without a loss does not show that the page works, or "".
func (r *run) unseenCause(p *page, canary *fetch.View) cause {
	requiresLogin := p.Reference != nil && p.Reference.RequiresLogin()
	if p.Crawled { // a page such as /docs/installation has neither a form nor a return address
		requiresLogin = canary.RequiresLogin() && (canary.Inputs > 0 || canary.URL.RawQuery != "")
	}
	switch {
	case requiresLogin:
		return loginRequired
	case !r.explorer.Explores:
		return ""
	case canary.IsRendered() && canary.Shown.Lacks != "":
		if r.mayQuote(p) {
			r.noteOnce(p, "requires "+canary.Shown.Lacks+", which is not sent")
		}
		return withheld
	case canary.IsEmpty():
		return emptyPage
	case canary.IsRendered(), !canary.IsShell() && !discover.HasInnerRoute(p.URL):
		return ""
	case r.explorer.Browser == nil:
		return noBrowser
	}
	return notOpened
}

func (r *run) rememberServed(p *page, canary *fetch.View) {
	for _, kind := range []string{"", discover.Kind(p.URL)} {
		r.crawl.served[kind] = cmp.Or(r.crawl.served[kind], p)
	}
	broken := map[string]bool{}
	for _, a := range canary.BrokenFiles() {
		broken[a.Path] = true
		r.crawl.tolerated[discover.TopDirectory(a.Path)] = true
		r.crawl.tolerated[path.Dir(a.Path)] = path.Dir(a.Path) != "/"
	}
	for _, a := range canary.Assets {
		wasLoaded := !p.Crawled && !canary.Loaded.Incomplete && classify.SameHost(a.URL, canary.URL)
		if wasLoaded && !broken[a.URL.EscapedPath()] {
			r.crawl.assetDirectories[discover.TopDirectory(a.URL.Path)] = true
		}
	}
	if r.explorer.Browser != nil && canary.IsHTML() {
		r.rememberTemplate(p, canary)
	}
}

// isFix reports whether the canary serves a page for which stable's application reports an error.
// A rollout does not count that as a comparison, so that the fix is still judged by its traffic.
func (r *run) isFix(stable, canary *fetch.View) bool {
	return r.options.BothVersions && stable.Status == http.StatusInternalServerError && canary.Succeeded()
}

// mayQuote excludes the pages whose content may be confidential. A listed query may be a key.
func (r *run) mayQuote(p *page) bool {
	mayHaveKey := p.hasListedQuery() || r.isBehindKey(p)
	return p.isPublic() && !p.LoggedIn && !mayHaveKey
}

// noteNewPage reports the faults of an added or fixed page that are no proof without an old version.
func (r *run) noteNewPage(p *page, canary *fetch.View) {
	if missing := r.newlyMissingScripts(canary); len(missing) > 0 {
		r.noteOnce(p, fmt.Sprintf("loads %.120s, which %s", missing[0].Path, missing[0].Problem))
	}
	if r.closesDocuments() && rules.MayBeCut(canary) {
		r.note("%s seems to be cut off", r.describeRequest(p, r.canary))
	}
}

// recordChange notes a page that has lost much of its text. For a report, it also records the lines.
func (r *run) recordChange(ctx context.Context, p *page, canary *fetch.View) {
	stable := p.Reference
	rendered := stable.IsRendered() && canary.IsRendered()
	before, after := stable.Text, canary.Text
	if rendered {
		before, after = stable.Shown.VisibleText, canary.Shown.VisibleText
	}
	remark := ""
	switch {
	case rules.HasMoved(stable, canary) && r.mayQuote(p):
		remark = canary.DescribeRedirect()
	case p.explanation != "":
		remark = p.explanation
	case 2*after.Length < before.Length && before.Length >= fetch.MinText && !canary.IsShell():
		remark = fmt.Sprintf("shows %d bytes of text in place of %d", after.Length, before.Length)
		if !p.Crawled {
			r.note("%s %s", r.describeRequest(p, r.canary), remark)
		}
	}
	if !r.options.BothVersions {
		return
	}
	if p.Crawled && remark == "" {
		if found := rules.FirstLoss(stable, canary, func(string) bool { return false }); found != nil {
			remark = found.What
		}
	}
	var lines report.Pair
	if r.mayQuote(p) && !rules.HasMoved(stable, canary) {
		lines = report.Pair{Stable: r.linesOf(stable, rendered), Canary: r.linesOf(canary, rendered)}
	}
	lines.Partial = stable.IsPartial() || canary.IsPartial()
	p.hasChanged = r.changes.Compare(r.nameOf(p), remark, lines, func() report.Pair {
		return report.Pair{Stable: r.reload(ctx, r.stable, p, stable, rendered), Canary: r.reload(ctx, r.canary, p, canary, rendered)}
	})
	if !p.awaitsBrowser {
		stable.Lines = nil
	}
}

// reload returns the lines of a second request, or those of the first if that fails.
func (r *run) reload(ctx context.Context, v *fetch.Variant, p *page, first *fetch.View, rendered bool) []string {
	second := v.View(ctx, first.Endpoint, p.Target)
	if rendered {
		v.Render(ctx, p.Target, second, first.Shown.VisibleText.Length/2)
	}
	if !second.IsHTML() || rendered && !second.IsRendered() {
		second = first
	}
	return r.linesOf(second, rendered)
}

// linesOf gives both versions the same host name, and removes the credentials that a page repeats.
func (r *run) linesOf(w *fetch.View, rendered bool) (lines []string) {
	all := w.Lines
	if rendered {
		all = w.Shown.Lines
	}
	for _, line := range all {
		if other := r.options.CanarySite; other != nil {
			line = strings.ReplaceAll(line, other.Host, r.site.Host)
		}
		for _, secret := range r.options.Credentials {
			line = strings.ReplaceAll(line, secret, "[hidden]")
		}
		lines = append(lines, line)
	}
	return lines
}
