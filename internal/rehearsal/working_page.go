package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"strings"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
)

// recordWorking records a page that the canary serves without a loss: whether its content was
// really seen, and how that has changed.
func (r *run) recordWorking(ctx context.Context, p *page, canary *view) {
	stable := p.reference
	isRepeat := p.matched && !p.crawled // on another endpoint
	p.matched, p.outcome = true, works
	if p.cause = r.unseenCause(p, canary); p.cause != "" {
		p.outcome = untested
	}
	if !r.explorer.on || isRepeat {
		return
	}
	p.isAdded = stable != nil && stable.symptom == classify.NotFound
	if p.first {
		r.basePath = basePathOf(canary)
	}
	if !p.loggedIn {
		r.rememberServed(p, canary)
	}
	if stable != nil && stable.succeeded() && !stable.isCopy {
		r.recordChange(ctx, p, canary)
	}
	if p.crawled && canary.isRendered() && r.unknownException(canary) != "" {
		r.noteOnce(p, "throws "+r.unknownException(canary))
	}
}

// unseenCause returns why a response without a loss does not show that the page works, or "".
func (r *run) unseenCause(p *page, canary *view) cause {
	requiresLogin := canary.requiresLogin() && p.crawled || p.reference != nil && p.reference.requiresLogin()
	switch {
	case requiresLogin:
		return loginRequired
	case !r.explorer.on:
		return ""
	case canary.isRendered() && canary.shown.lacks != "":
		if r.mayQuote(p) {
			r.noteOnce(p, "requires "+canary.shown.lacks+", which is not sent")
		}
		return withheld
	case canary.isEmpty():
		return emptyPage
	case canary.isRendered(), !canary.isShell() && !discover.HasInnerRoute(p.url):
		return ""
	case r.explorer.Browser == nil:
		return noBrowser
	}
	return notOpened
}

func (r *run) rememberServed(p *page, canary *view) {
	for _, kind := range []string{"", discover.Kind(p.url)} {
		r.crawl.served[kind] = cmp.Or(r.crawl.served[kind], p)
	}
	for _, a := range canary.brokenFiles() {
		r.crawl.toleratedScripts[discover.TopDirectory(a.path)] = true
	}
	if r.explorer.Browser != nil && canary.isHTML() {
		r.rememberTemplate(p, canary)
	}
}

// isFix reports whether the canary serves a page for which stable's application reports an error.
// A rollout does not count that as a comparison, so that the fix is still judged by its traffic.
func (r *run) isFix(stable, canary *view) bool {
	return r.options.BothVersions && stable.status == http.StatusInternalServerError && canary.succeeded()
}

// mayQuote excludes the pages whose content may be confidential. A listed query may be a key.
func (r *run) mayQuote(p *page) bool { return p.isPublic() && !p.loggedIn && !p.hasListedQuery() }

// recordChange notes a page that has lost much of its text. For a report, it also records the lines.
func (r *run) recordChange(ctx context.Context, p *page, canary *view) {
	stable := p.reference
	rendered := stable.isRendered() && canary.isRendered()
	before, after := stable.text, canary.text
	if rendered {
		before, after = stable.shown.text, canary.shown.text
	}
	remark := ""
	switch {
	case hasMoved(stable, canary) && r.mayQuote(p):
		remark = canary.describeRedirect()
	case p.wasSplit:
		remark = "has moved most of its text to pages that it links to"
	case 2*after.length < before.length && before.length >= minText && !canary.isShell():
		remark = fmt.Sprintf("shows %d bytes of text in place of %d", after.length, before.length)
		if !p.crawled {
			r.note("%s %s", r.describeRequest(p, r.canary), remark)
		}
	}
	if !r.options.BothVersions {
		return
	}
	if p.crawled && remark == "" {
		if found := firstLoss(stable, canary, func(string) bool { return false }); found != nil {
			remark = found.what
		}
	}
	var lines report.Pair
	if r.mayQuote(p) && !hasMoved(stable, canary) {
		lines = report.Pair{Stable: r.linesOf(stable, rendered), Canary: r.linesOf(canary, rendered)}
	}
	lines.Partial = stable.isPartial() || canary.isPartial()
	p.hasChanged = r.changes.Compare(r.nameOf(p), remark, lines, func() report.Pair {
		return report.Pair{Stable: r.reload(ctx, r.stable, p, stable, rendered), Canary: r.reload(ctx, r.canary, p, canary, rendered)}
	})
	stable.lines = nil
}

// reload returns the lines of a second request, or those of the first if that fails.
func (r *run) reload(ctx context.Context, v *variant, p *page, first *view, rendered bool) []string {
	second := v.view(ctx, first.endpoint, p.pageTarget)
	if rendered {
		v.render(ctx, p.pageTarget, second, first.shown.text.length/2)
	}
	if !second.isHTML() || rendered && !second.isRendered() {
		second = first
	}
	return r.linesOf(second, rendered)
}

// linesOf gives both versions the same host name, and removes the credentials that a page repeats.
func (r *run) linesOf(w *view, rendered bool) (lines []string) {
	all := w.lines
	if rendered {
		all = w.shown.lines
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
