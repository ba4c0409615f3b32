package fetch

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// A Rendering is what the browser has shown for a page.
type Rendering struct {
	*browser.Page
	Document    *View // the last one that the page navigated to
	url         *url.URL
	VisibleText markup.Text
	Lines       []string           // with KeepLines
	References  []markup.Reference // its links
	Errors      []string
	Code        uint32 // identifies its own scripts and style sheets
	Lacks       string // a request for its content that was not sent
	lateScript  bool   // one of its own scripts has timed out
	Files       []File
	NotSent     []File
	Data        map[string]*View // the responses to its API calls, by the key of the file
	Faults      map[string]bool  // of the whole variant
}

// IsHTML reports whether the response has succeeded with an HTML document.
func (w *View) IsHTML() bool { return w.Succeeded() && w.MediaType == MediaHTML }

// IsRendered reports whether the browser has shown the page's content.
func (w *View) IsRendered() bool {
	return w.Shown != nil && w.Shown.Crash == "" && w.Shown.Document.IsHTML()
}

// FailedToLoad reports whether the browser has given up on a page before it showed its text.
func (w *View) FailedToLoad() bool {
	s := w.Shown
	switch {
	case s == nil:
		return false
	case !w.IsRendered():
		return s.Crash != "" || errors.Is(s.Document.Err, context.DeadlineExceeded)
	}
	return (s.Unfinished || s.lateScript) && s.VisibleText.Length < markup.MinText/4
}

// Render opens the page of a view in the browser, if that applies.
func (v *Variant) Render(ctx context.Context, p *Target, w *View, expectedText int) {
	if !p.InBrowser || !w.IsHTML() || w.Shown != nil {
		return
	}
	w.Shown = v.openInNewTab(ctx, v.newRelay(w.Endpoint, p, v.Locate(p.URL)), browser.Visit{MinText: expectedText})
	w.Loaded.Latency += w.Shown.Took
	w.Loaded.Throttled = slices.ContainsFunc(w.Shown.Files, func(f File) bool { return f.Status == http.StatusServiceUnavailable })
}

// newTab returns nil if the browser has failed.
func (v *Variant) newTab(ctx context.Context) browser.Tab {
	tab, err := v.explorer.Browser.NewTab()
	if err != nil {
		v.explorer.fail(ctx, err)
	}
	return tab
}

func (v *Variant) openInNewTab(ctx context.Context, via *relay, visit browser.Visit) *Rendering {
	tab := v.newTab(ctx)
	if tab != nil {
		defer tab.Close()
	}
	return v.open(ctx, tab, via, visit)
}

// open completes a visit with the relay's URL. Without a tab, the rehearsal has already ended.
func (v *Variant) open(ctx context.Context, tab browser.Tab, via *relay, visit browser.Visit) *Rendering {
	s := &Rendering{Page: &browser.Page{}, url: via.start, Data: via.data, Faults: v.Faults}
	if ctx.Err() == nil {
		visit.URL, visit.Handler = via.start.String(), via.handle
		visit.TestBlank = visit.PictureWidth == 0 && (!v.isStable || v.explorer.sawBlank)
		var err error
		if s.Page, err = tab.Open(visit); err != nil {
			v.explorer.fail(ctx, err)
		}
	}
	v.explorer.sawBlank = v.explorer.sawBlank || s.Blank
	v.Requests += via.requests
	s.Document = v.Summarize(via.page, via.document)
	s.url = cmp.Or(near(via.start, discover.Resolve(via.start, s.URL)), via.start)
	s.Document.Shorten()
	s.VisibleText, s.Code, s.Lacks = markup.TextOf(s.Text), via.code, via.undelivered
	s.lateScript = via.lateScript
	if s.VisibleText.Length < markup.MinText/4 {
		s.Lacks = cmp.Or(s.Lacks, via.doubtful)
	}
	if v.keepsLines(via.page) {
		s.Lines = markup.LinesOf(s.Text)
	}
	s.References = markup.LinksOf(via.start, s.Links)
	for _, alert := range s.Alerts {
		if markup.IsError(alert.Class, alert.Role) {
			s.Errors = append(s.Errors, strings.Join(strings.Fields(alert.Text), " "))
		}
	}
	for _, resource := range s.Resources {
		s.Files = append(s.Files, via.fileOf(resource))
	}
	for _, resource := range s.Withheld {
		s.NotSent = append(s.NotSent, NewFile(via.start, resource))
	}
	s.Text, s.Links, s.Resources, s.Withheld = "", nil, nil, nil
	s.rememberFaults()
	return s
}

// rememberFaults lets an old fault on one page of stable excuse it on the others, because a page
// with changing content may not show it every time.
func (s *Rendering) rememberFaults() {
	for _, exception := range s.AllExceptions() {
		s.Faults[SignatureOf(exception)] = true
	}
	for _, text := range s.ConsoleErrors {
		s.Faults[consoleKey(text)] = true
	}
	for _, f := range s.Files {
		if f.Status == http.StatusNotFound {
			s.Faults[f.Key()] = true
		}
	}
}

// consoleKey keeps a logged text from excusing an exception with the same words.
func consoleKey(text string) string { return "console: " + SignatureOf(text) }

// KnowsError reports whether any page of the variant has logged or thrown an error like this one.
func (s *Rendering) KnowsError(text string) bool {
	return s.Faults[consoleKey(text)] || s.Faults[SignatureOf(text)]
}

// Withholds reports whether a request of this page on the route of a file was not sent.
func (s *Rendering) Withholds(f File) bool {
	return slices.ContainsFunc(s.NotSent, func(other File) bool { return other.Route == f.Route })
}

// IsSlow reports whether a page comes close to the time limit, as on a busy machine.
func (s *Rendering) IsSlow() bool { return s.Took-s.Waited > browser.PageTime*2/3 }

// Route returns the URL of the page, with the route of a single-page site as part of its path.
func (s *Rendering) Route() *url.URL { return discover.WithInnerRoute(s.url) }

// IsEntryPage reports whether the browser has ended at a URL such as /login.
func (s *Rendering) IsEntryPage() bool { return classify.IsEntryPage(s.Route()) }

// LoadsCode reports whether any script or style sheet works.
func (s *Rendering) LoadsCode() bool {
	working, _ := Tally(s.Files, func(f File) bool { return f.Kind == browser.Script || f.Kind == browser.StyleSheet })
	return working > 0
}

// variableWords change between builds or visits: minified names, numbers and URLs.
var variableWords = regexp.MustCompile(`https?://\S+|\w*\d\w*|\b\w{1,2}\b|\$`)

// SignatureOf is the same for one exception in different builds.
func SignatureOf(exception string) string { return variableWords.ReplaceAllString(exception, "") }

// AllExceptions includes the caught ones, and those that a withheld request may have caused.
func (s *Rendering) AllExceptions() []string {
	return slices.Concat(s.Exceptions, s.CaughtExceptions, s.LateExceptions)
}

// Picture returns a screenshot of a page, or nil. See browser.Visit for scrollTo.
func (v *Variant) Picture(ctx context.Context, endpoint string, p *Target, width int, scrollTo []string) []byte {
	visit := browser.Visit{PictureWidth: width, ScrollTo: scrollTo}
	if v.isStable {
		visit.MinText = p.ExpectedText() / 2
	}
	return v.openInNewTab(ctx, v.newRelay(endpoint, p, v.Locate(p.URL)), visit).Picture
}
