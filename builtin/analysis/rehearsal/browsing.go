package rehearsal

import (
	"cmp"
	"context"
	"math"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
)

// The browser opens rememberedInBrowser remembered pages and maxOpened crawled ones. It opens the
// others only if their markup differs.
const (
	rememberedInBrowser = 30
	maxOpened           = 20
)

// browsing decides which pages the browser opens, and when.
type browsing struct {
	*scope
	ledger *ledger

	openedKinds, staticTemplates map[string]bool // see learn
	opened                       int             // crawled pages
	isSurveyed                   bool            // the crawl has requested all pages
}

// newBrowsing selects from the listed and remembered pages.
func newBrowsing(l *ledger) *browsing {
	remembered := 0
	for _, p := range l.pages {
		if !p.isRequired() && cmp.Or(p.MediaType, fetch.MediaHTML) == fetch.MediaHTML {
			remembered++
		}
		p.InBrowser = l.explorer.Browser != nil && (p.isRequired() || remembered <= rememberedInBrowser)
	}
	return &browsing{scope: l.scope, ledger: l, openedKinds: map[string]bool{}, staticTemplates: map[string]bool{}}
}

// moveToBrowser reports whether the browser has yet to decide about a page whose markup differs. A
// hundred crawled pages may lack one file, and the browser would only see the same.
func (b *browsing) moveToBrowser(p *page, canary *fetch.View, found *rules.Loss) bool {
	isCertain := p.Crawled && found.IsFile
	canOpen := b.explorer.Browser != nil && canary.IsHTML()
	if !canOpen || p.InBrowser || isCertain {
		return false
	}
	p.InBrowser = true
	return true
}

// renderReference opens stable's page if the canary's was opened. Unless both are shown, the markup
// decides, which requires the canary's scripts and style sheets.
func (b *browsing) renderReference(ctx context.Context, p *page, canary *fetch.View, hadLoss bool) {
	if canary.Shown == nil {
		return
	}
	expected := canary.Shown.VisibleText.Length / 2
	if hadLoss { // stable may have the same fault a moment later
		expected = math.MaxInt
	}
	b.stable.Render(ctx, p.Target, p.Reference, max(expected, markup.MinText/4))
	if canary.IsRendered() && !p.Reference.IsRendered() {
		b.canary.LoadMarkupAssets(ctx, canary)
	}
}

// unknownException returns an exception of a rendered page that no page of stable has shown, or "".
func unknownException(stable *fetch.Variant, canary *fetch.View) string {
	for _, exception := range canary.Shown.AllExceptions() {
		if !stable.Faults[fetch.SignatureOf(exception)] {
			return rules.Printable(exception)
		}
	}
	return ""
}

// learn records that the browser has opened a kind of page, and whether that ran the same code on both
// versions, without loading any data.
func (b *browsing) learn(p *page, canary *fetch.View) {
	p.isHTML = canary.IsHTML()
	if !canary.IsRendered() {
		return
	}
	b.openedKinds[discover.Kind(p.URL)] = true
	stable := p.Reference
	if stable == nil || !stable.IsRendered() || p.outcome != works {
		return
	}
	if stable.Shown.Code == canary.Shown.Code && len(stable.Shown.Data) == 0 {
		b.staticTemplates[templateOf(p, canary)] = true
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
func (b *browsing) startsWithMarkup(p *page) bool {
	isRepresentative := p.IsLinked() && !p.Crawled && !discover.HasInnerRoute(p.URL)
	return b.options.BothVersions && b.explorer.Browser != nil && isRepresentative
}

// openIfDue opens such a page, unless both its markup and its code are unchanged. Local versions
// are crawled first, because that finds most broken pages in seconds.
func (b *browsing) openIfDue(ctx context.Context, p *page, canary *fetch.View) {
	isUnchanged := p.Reference.Content == canary.Content && b.staticTemplates[templateOf(p, canary)]
	p.awaitsBrowser = b.options.Unpaced && !b.isSurveyed
	if (isUnchanged || p.awaitsBrowser) && !canary.IsShell() {
		return
	}
	p.InBrowser = true
	b.canary.Render(ctx, p.Target, canary, p.ExpectedText())
}

// takeWaiting returns the representative pages that have waited for the end of the survey.
func (b *browsing) takeWaiting() []*page {
	pages := b.ledger.pagesWhere(func(p *page) bool { return p.awaitsBrowser && p.matched && !p.InBrowser })
	for _, p := range pages {
		p.awaitsBrowser = false
		p.reopen()
	}
	return pages
}

// selectCrawled prefers the pages that have changed or are new, then one of each kind, and then those
// that show nothing without a browser.
func (b *browsing) selectCrawled(changes []report.Change) (pages []*page) {
	changed := map[string]bool{}
	for _, change := range changes {
		changed[change.Pages[0]] = true
	}
	for _, isWanted := range []func(*page) bool{
		func(p *page) bool { return p.isAdded || p.hasChanged && changed[b.ledger.nameOf(p)] },
		func(p *page) bool { return !b.openedKinds[discover.Kind(p.URL)] },
		func(p *page) bool { return p.cause == notOpened },
	} {
		for _, p := range b.ledger.pages {
			isWorkingDocument := p.matched && p.isHTML
			isCandidate := p.Crawled && isWorkingDocument && !p.InBrowser
			if isCandidate && b.opened < maxOpened && isWanted(p) {
				p.InBrowser, p.Reference = true, nil
				b.openedKinds[discover.Kind(p.URL)] = true
				b.opened++
				pages = append(pages, p)
			}
		}
	}
	return pages
}
