package rehearsal

import (
	"cmp"
	"context"
	"net/http"
	"net/url"
	"regexp"
	"slices"

	"github.com/dodona-project/dodona/internal/browser"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// A rendering is what the browser has shown for a page.
type rendering struct {
	*browser.Page
	document *view // the last one that the page navigated to
	url      *url.URL
	text     text
	lines    []string // with keepLines
	links    []*url.URL
	code     uint32 // identifies its own scripts and style sheets
	lacks    string // a request for its content that was not sent
	files    []file
	withheld []file
	data     map[string]*view // the responses to its API calls, by the key of the file
	faults   map[string]bool  // of the whole variant
}

func (w *view) isHTML() bool { return w.succeeded() && w.mediaType == mediaHTML }

// isRendered reports whether the browser has shown the page's content.
func (w *view) isRendered() bool {
	return w.shown != nil && w.shown.Crash == "" && w.shown.document.isHTML()
}

// render opens the page of a view in the browser, if that applies.
func (v *variant) render(ctx context.Context, p *pageTarget, w *view, expectedText int) {
	if !p.inBrowser || !w.isHTML() || w.shown != nil {
		return
	}
	w.shown = v.openInNewTab(ctx, v.newRelay(w.endpoint, p, v.locate(p.url)), browser.Visit{MinText: expectedText})
	w.loaded.latency += w.shown.Took
	w.loaded.throttled = slices.ContainsFunc(w.shown.files, func(f file) bool { return f.Status == http.StatusServiceUnavailable })
}

// newTab returns nil if the browser has failed.
func (v *variant) newTab(ctx context.Context) browser.Tab {
	tab, err := v.explorer.Browser.NewTab()
	if err != nil {
		v.explorer.fail(ctx, err)
	}
	return tab
}

func (v *variant) openInNewTab(ctx context.Context, via *relay, visit browser.Visit) *rendering {
	tab := v.newTab(ctx)
	if tab != nil {
		defer tab.Close()
	}
	return v.open(ctx, tab, via, visit)
}

// open completes a visit with the relay's URL. Without a tab, the rehearsal has already ended.
func (v *variant) open(ctx context.Context, tab browser.Tab, via *relay, visit browser.Visit) *rendering {
	s := &rendering{Page: &browser.Page{}, url: via.start, data: via.data, faults: v.faults}
	if ctx.Err() == nil {
		visit.URL, visit.Handler = via.start.String(), via.handle
		var err error
		if s.Page, err = tab.Open(visit); err != nil {
			v.explorer.fail(ctx, err)
		}
	}
	v.requests += via.requests
	s.document = v.summarize(via.page, via.document)
	s.url = cmp.Or(resolve(via.start, s.URL), via.start)
	s.document.anchors, s.document.lines = nil, nil
	s.text, s.code, s.lacks = textOf(s.Text), via.code, via.undelivered
	if s.text.length < minText/4 {
		s.lacks = cmp.Or(s.lacks, via.doubtful)
	}
	if v.keepsLines(via.page) {
		s.lines = linesOf(s.Text)
	}
	for _, link := range s.Links[:min(len(s.Links), maxLinks)] {
		if target := resolve(via.start, link); target != nil {
			s.links = append(s.links, target)
		}
	}
	for _, resource := range s.Resources {
		s.files = append(s.files, via.fileOf(resource))
	}
	for _, resource := range s.Withheld {
		s.withheld = append(s.withheld, newFile(via.start, resource))
	}
	s.Text, s.Links, s.Resources, s.Withheld = "", nil, nil, nil
	s.rememberFaults()
	return s
}

// rememberFaults lets an old fault on one page of stable excuse it on the others, because a page
// with changing content may not show it every time.
func (s *rendering) rememberFaults() {
	for _, exception := range s.allExceptions() {
		s.faults[signatureOf(exception)] = true
	}
	for _, f := range s.files {
		if f.Status == http.StatusNotFound {
			s.faults[f.key()] = true
		}
	}
}

func (s *rendering) withholds(f file) bool {
	return slices.ContainsFunc(s.withheld, func(other file) bool { return other.route == f.route })
}

// isSlow reports whether a page comes close to the time limit, as on a busy machine.
func (s *rendering) isSlow() bool { return s.Took-s.Waited > browser.PageTime*2/3 }

// route returns the URL of the page, with the route of a single-page site as part of its path.
func (s *rendering) route() *url.URL { return discover.WithInnerRoute(s.url) }

func (s *rendering) isEntryPage() bool { return classify.IsEntryPage(s.route()) }

func (s *rendering) loadsCode() bool {
	working, _ := tally(s.files, func(f file) bool { return f.Kind == browser.Script || f.Kind == browser.StyleSheet })
	return working > 0
}

// variableWords change between builds or visits: minified names, numbers and URLs.
var variableWords = regexp.MustCompile(`https?://\S+|\w*\d\w*|\b\w{1,2}\b|\$`)

func signatureOf(exception string) string { return variableWords.ReplaceAllString(exception, "") }

func (s *rendering) allExceptions() []string {
	return slices.Concat(s.Exceptions, s.CaughtExceptions, s.LateExceptions)
}

// picture returns a screenshot of a page, or nil.
func (v *variant) picture(ctx context.Context, endpoint string, p *pageTarget, width int) []byte {
	visit := browser.Visit{PictureWidth: width}
	if v.isStable {
		visit.MinText = p.expectedText() / 2
	}
	return v.openInNewTab(ctx, v.newRelay(endpoint, p, v.locate(p.url)), visit).Picture
}
