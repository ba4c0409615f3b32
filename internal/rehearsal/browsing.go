package rehearsal

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
)

// rememberedInBrowser is how many remembered pages the browser opens. It opens the others only if
// their markup differs.
const rememberedInBrowser = 30

func (r *run) selectForBrowser() {
	remembered := 0
	for _, p := range r.pages {
		if !p.isRequired() && cmp.Or(p.MediaType, fetch.MediaHTML) == fetch.MediaHTML {
			remembered++
		}
		p.InBrowser = r.explorer.Browser != nil && (p.isRequired() || remembered <= rememberedInBrowser)
	}
}

// moveToBrowser reports whether the browser has yet to decide about a page whose markup differs.
func (r *run) moveToBrowser(p *page, canary *fetch.View) bool {
	if r.explorer.Browser == nil || p.InBrowser || !canary.IsHTML() {
		return false
	}
	p.InBrowser = true
	return true
}

// isApproved reports whether a response is like one that the browser has found to work.
func (p *page) isApproved(w *fetch.View) bool {
	return p.approved != nil && rules.FirstLoss(p.approved, w, func(string) bool { return false }) == nil
}

// renderReference reports whether the browser has shown a page of both variants. Otherwise the
// markup decides, which requires the canary's assets.
func (r *run) renderReference(ctx context.Context, t *probe, canary *fetch.View) bool {
	if canary.Shown == nil {
		return false
	}
	stable := t.page.Reference
	expected := canary.Shown.VisibleText.Length / 2
	if t.loss != nil { // stable may have the same fault a moment later
		expected = math.MaxInt
	}
	r.stable.Render(ctx, t.page.Target, stable, max(expected, fetch.MinText/4))
	if canary.IsRendered() && !stable.IsRendered() {
		r.canary.LoadAssets(ctx, canary)
	}
	return stable.IsRendered() && canary.IsRendered()
}

// noteRendering records what the browser saw on a matching page, but is no difference.
func (r *run) noteRendering(p *page, canary *fetch.View) {
	stable := p.Reference
	switch {
	case canary.Shown == nil:
		return
	case !stable.IsRendered() || !canary.IsRendered():
		r.note("GET %s does not load in the browser, so only its markup was compared", r.nameOf(p))
		return
	case stable.Shown.VisibleText.Length == 0 && len(stable.Shown.NotSent) > 0:
		r.note("GET %s shows no text on %s without %.120s, which is not requested", r.nameOf(p), r.stable.Name, stable.Shown.NotSent[0].Name)
	}
	if exception := r.unknownException(canary); exception != "" {
		r.noteOnce(p, "throws "+exception)
	}
	for _, f := range canary.Shown.Files {
		if rules.IsNewlyBroken(f, stable.Shown.Files, canary.Shown.Files) {
			r.noteOnce(p, f.Describe())
			break
		}
	}
}

// noteOnce names only the first page of the canary that has a fault.
func (r *run) noteOnce(p *page, what string) {
	if !slices.ContainsFunc(r.notes, func(note string) bool { return strings.HasSuffix(note, what) }) {
		r.note("%s %s", r.describeRequest(p, r.canary), what)
	}
}

// unknownException returns an exception of a rendered page that no page of stable has shown, or "".
func (r *run) unknownException(canary *fetch.View) string {
	for _, exception := range canary.Shown.AllExceptions() {
		if !r.stable.Faults[fetch.SignatureOf(exception)] {
			return rules.Printable(exception)
		}
	}
	return ""
}

// rememberTemplate records that the browser has opened a kind of page, and whether that ran the same
// code on both versions, without loading any data.
func (r *run) rememberTemplate(p *page, canary *fetch.View) {
	p.isHTML = true
	if !canary.IsRendered() {
		return
	}
	r.openedKinds[discover.Kind(p.URL)] = true
	stable := p.Reference
	if stable == nil || !stable.IsRendered() || p.outcome != works {
		return
	}
	if stable.Shown.Code == canary.Shown.Code && len(stable.Shown.Data) == 0 {
		r.staticTemplates[templateOf(p, canary)] = true
	}
}

func templateOf(p *page, w *fetch.View) string {
	template := discover.Kind(p.URL)
	for _, a := range w.Assets {
		template += " " + a.URL.RequestURI()
	}
	return template
}

// startsWithMarkup reports whether a page's markup decides if, and when, the browser opens it.
func (r *run) startsWithMarkup(p *page) bool {
	isRepresentative := p.IsLinked() && !p.Crawled && !discover.HasInnerRoute(p.URL)
	return r.options.BothVersions && r.explorer.Browser != nil && isRepresentative
}

// openIfDue opens such a page, unless both its markup and its code are unchanged. Local versions
// are crawled first, because that finds most broken pages in seconds.
func (r *run) openIfDue(ctx context.Context, p *page, canary *fetch.View) {
	isUnchanged := p.Reference.Content == canary.Content && r.staticTemplates[templateOf(p, canary)]
	p.awaitsBrowser = r.options.Unpaced && !r.crawl.isSurveyed
	if (isUnchanged || p.awaitsBrowser) && !canary.IsShell() {
		return
	}
	p.InBrowser = true
	r.canary.Render(ctx, p.Target, canary, p.ExpectedText())
}

// selectAfterSurvey returns the next pages for the browser: first the representative ones that have
// waited for it. After a difference, it gets only the usual time to complete the list.
func (r *run) selectAfterSurvey(ctx context.Context) (pages []*page) {
	r.crawl.isSurveyed = true
	if r.explorer.Browser == nil {
		return nil
	}
	r.reportUntil = r.began.Add(r.scaled(reportTime))
	if r.hasDifference() && time.Now().After(r.reportUntil) {
		r.note("the browser stopped after a difference, so more pages may differ")
		return nil
	}
	pages = r.pagesWhere(func(p *page) bool { return p.awaitsBrowser && p.matched && !p.InBrowser })
	for _, p := range pages {
		p.awaitsBrowser, p.matched, p.cause = false, false, noTime
	}
	if len(pages) > 0 {
		return pages
	}
	return r.selectCrawledForBrowser(ctx)
}

// selectCrawledForBrowser prefers the pages that have changed or are new, then one of each kind, and
// then those that show nothing without a browser.
func (r *run) selectCrawledForBrowser(ctx context.Context) (pages []*page) {
	if r.obstacle(ctx) != "" {
		return nil
	}
	changed := map[string]bool{}
	for _, change := range r.changes.List() {
		changed[change.Pages[0]] = true
	}
	for _, isWanted := range []func(*page) bool{
		func(p *page) bool { return p.isAdded || p.hasChanged && changed[r.nameOf(p)] },
		func(p *page) bool { return !r.openedKinds[discover.Kind(p.URL)] },
		func(p *page) bool { return p.cause == notOpened },
	} {
		for _, p := range r.pages {
			isCandidate := p.Crawled && p.isHTML && !p.InBrowser
			if isCandidate && r.crawl.opened < maxOpened && isWanted(p) {
				p.InBrowser, p.Reference, p.cause = true, nil, noTime
				r.openedKinds[discover.Kind(p.URL)] = true
				r.crawl.opened++
				pages = append(pages, p)
			}
		}
	}
	return pages
}

// pictures opens a page of both variants once more, unless its content may be confidential.
func (r *run) pictures(ctx context.Context, p *page) (pictures report.Pictures) {
	stable := p.Reference
	isData := stable != nil && stable.Succeeded() && !stable.IsHTML()
	mayShow := r.mayQuote(p) && !isData
	if r.explorer.Browser == nil || r.options.Pictures == 0 || !mayShow {
		return pictures
	}
	width := r.options.PictureWidth
	pictures.Stable = r.stable.Picture(ctx, r.stable.Endpoints[r.baseline.current], p.Target, width)
	pictures.Canary = r.canary.Picture(ctx, cmp.Or(p.endpoint, r.canary.Endpoints[0]), p.Target, width)
	return pictures
}
