package rehearsal

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
)

// rememberedInBrowser is how many remembered pages the browser opens. It opens the others only if
// their markup differs.
const rememberedInBrowser = 30

func (r *run) selectForBrowser() {
	remembered := 0
	for _, p := range r.pages {
		if !p.isRequired() && cmp.Or(p.MediaType, mediaHTML) == mediaHTML {
			remembered++
		}
		p.inBrowser = r.explorer.Browser != nil && (p.isRequired() || remembered <= rememberedInBrowser)
	}
}

// moveToBrowser reports whether the browser has yet to decide about a page whose markup differs.
func (r *run) moveToBrowser(p *page, canary *view) bool {
	if r.explorer.Browser == nil || p.inBrowser || !canary.isHTML() {
		return false
	}
	p.inBrowser = true
	return true
}

// isApproved reports whether a response is like one that the browser has found to work.
func (p *page) isApproved(w *view) bool {
	return p.approved != nil && firstLoss(p.approved, w, func(string) bool { return false }) == nil
}

// renderReference reports whether the browser has shown a page of both variants. Otherwise the
// markup decides, which requires the canary's assets.
func (r *run) renderReference(ctx context.Context, t *probe, canary *view) bool {
	if canary.shown == nil {
		return false
	}
	stable := t.page.reference
	expected := canary.shown.text.length / 2
	if t.loss != nil { // stable may have the same fault a moment later
		expected = math.MaxInt
	}
	r.stable.render(ctx, t.page.pageTarget, stable, max(expected, minText/4))
	if canary.isRendered() && !stable.isRendered() {
		r.canary.loadAssets(ctx, canary)
	}
	return stable.isRendered() && canary.isRendered()
}

// noteRendering records what the browser saw on a matching page, but is no difference.
func (r *run) noteRendering(p *page, canary *view) {
	stable := p.reference
	switch {
	case canary.shown == nil:
		return
	case !stable.isRendered() || !canary.isRendered():
		r.note("GET %s does not load in the browser, so only its markup was compared", r.nameOf(p))
		return
	case stable.shown.text.length == 0 && len(stable.shown.withheld) > 0:
		r.note("GET %s shows no text on %s without %.120s, which is not requested", r.nameOf(p), r.stable.name, stable.shown.withheld[0].name)
	}
	if exception := r.unknownException(canary); exception != "" {
		r.noteOnce(p, "throws "+exception)
	}
	for _, f := range canary.shown.files {
		if isNewlyBroken(f, stable.shown.files, canary.shown.files) {
			r.noteOnce(p, f.describe())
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
func (r *run) unknownException(canary *view) string {
	for _, exception := range canary.shown.allExceptions() {
		if !r.stable.faults[signatureOf(exception)] {
			return printable(exception)
		}
	}
	return ""
}

// rememberTemplate records that the browser has opened a kind of page, and whether that ran the same
// code on both versions, without loading any data.
func (r *run) rememberTemplate(p *page, canary *view) {
	p.isHTML = true
	if !canary.isRendered() {
		return
	}
	r.openedKinds[discover.Kind(p.url)] = true
	stable := p.reference
	if stable == nil || !stable.isRendered() || p.outcome != works {
		return
	}
	if stable.shown.code == canary.shown.code && len(stable.shown.data) == 0 {
		r.staticTemplates[templateOf(p, canary)] = true
	}
}

func templateOf(p *page, w *view) string {
	template := discover.Kind(p.url)
	for _, a := range w.assets {
		template += " " + a.url.RequestURI()
	}
	return template
}

// mayRepeatTemplate reports whether the markup may show that the browser need not open a representative page.
func (r *run) mayRepeatTemplate(p *page) bool {
	isRepresentative := p.isLinked() && !p.crawled && !discover.HasInnerRoute(p.url)
	return r.options.BothVersions && isRepresentative && r.openedKinds[discover.Kind(p.url)]
}

// openUnlessUnchanged opens a page in the browser, unless both its markup and its code are unchanged.
func (r *run) openUnlessUnchanged(ctx context.Context, p *page, canary *view) {
	isUnchanged := p.reference.content == canary.content && r.staticTemplates[templateOf(p, canary)]
	if isUnchanged && !canary.isShell() {
		return
	}
	p.inBrowser = true
	r.canary.render(ctx, p.pageTarget, canary, p.expectedText())
}

// selectCrawledForBrowser prefers the pages that have changed or are new, then one of each kind, and
// then those that show nothing without a browser.
func (r *run) selectCrawledForBrowser(ctx context.Context) (pages []*page) {
	if r.explorer.Browser == nil || r.obstacle(ctx) != "" {
		return nil
	}
	changed := map[string]bool{}
	for _, change := range r.changes.List() {
		changed[change.Pages[0]] = true
	}
	for _, isWanted := range []func(*page) bool{
		func(p *page) bool { return p.isAdded || p.hasChanged && changed[r.nameOf(p)] },
		func(p *page) bool { return !r.openedKinds[discover.Kind(p.url)] },
		func(p *page) bool { return p.cause == notOpened },
	} {
		for _, p := range r.pages {
			isCandidate := p.crawled && p.isHTML && !p.inBrowser
			if isCandidate && r.crawl.opened < maxOpened && isWanted(p) {
				p.inBrowser, p.reference = true, nil
				r.openedKinds[discover.Kind(p.url)] = true
				r.crawl.opened++
				pages = append(pages, p)
			}
		}
	}
	return pages
}

// pictures opens a page of both variants once more, unless its content may be confidential.
func (r *run) pictures(ctx context.Context, p *page) (pictures report.Pictures) {
	stable := p.reference
	isData := stable != nil && stable.succeeded() && !stable.isHTML()
	mayShow := r.mayQuote(p) && !isData
	if r.explorer.Browser == nil || r.options.Pictures == 0 || !mayShow {
		return pictures
	}
	width := r.options.PictureWidth
	pictures.Stable = r.stable.picture(ctx, r.stable.endpoints[r.baseline.current], p.pageTarget, width)
	pictures.Canary = r.canary.picture(ctx, cmp.Or(p.endpoint, r.canary.endpoints[0]), p.pageTarget, width)
	return pictures
}
