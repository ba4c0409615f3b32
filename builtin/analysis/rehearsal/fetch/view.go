package fetch

import (
	"bytes"
	"context"
	"hash/crc32"
	"iter"
	"net/http"
	"net/url"
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/browser"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/shape"
)

// A View is what one endpoint returned for a page. It keeps no body or headers.
type View struct {
	Response
	markup.Document // zero unless it is HTML

	Size    int
	Content Fingerprint
	Shape   *shape.Shape  // nil unless the body is valid JSON
	Outline shape.Outline // zero unless it is also complete, and declared as JSON
	CORS    CORSGrant
	Assets  []Asset // its scripts and style sheets, also those on other hosts
	Loaded  LoadedAssets
	Shown   *Rendering // nil unless the browser has opened the page

	Explored, Linked    bool // with the explore setting, and through it
	IsCopy              bool // on stable: the canary has the same body
	IsShortened         bool
	loggedIn, inSession bool
	isFile              bool   // its content does not change by itself
	checksum            uint32 // of the body
}

// A Fingerprint identifies a body, apart from the places where it repeats its own host or path.
type Fingerprint struct {
	Size     int
	checksum uint32
}

// View requests a page, but not its assets.
func (v *Variant) View(ctx context.Context, endpoint string, p *Target) *View {
	if v.UsesForm(p) {
		return v.viewInSession(ctx, endpoint, p)
	}
	w := v.summarizeOnce(p, v.Request(ctx, endpoint, p, v.latest.responseFor(p)))
	if p.First {
		v.DeniesFirstPage = w.Symptom == classify.Denied || w.RedirectKind() == classify.ToOtherSite
	}
	if w.Succeeded() && v.FirstServed[endpoint] == nil {
		v.FirstServed[endpoint] = p
	}
	return w
}

// A reading is the latest body that View has parsed.
type reading struct {
	page     *Target
	response Response
	view     View
}

func (l *reading) responseFor(p *Target) *Response {
	if l.page != p {
		return nil
	}
	return &l.response
}

// summarizeOnce does not read the same body again, which a series of requests often returns.
func (v *Variant) summarizeOnce(p *Target, r Response) *View {
	if v.latest.page != p || !v.latest.response.HasSameContent(&r) {
		v.latest = reading{p, r, *v.Summarize(p, r)}
	}
	w := v.latest.view
	w.CORS, w.Response = grantOf(r.header, p.CorsOrigin), r.withoutContent()
	return &w
}

// Summarize turns a response into a view.
func (v *Variant) Summarize(p *Target, r Response) *View {
	if r.document == nil {
		v.readDocument(p, &r, nil)
	}
	w := &View{
		Response: r.withoutContent(), Size: len(r.Body), CORS: grantOf(r.header, p.CorsOrigin),
		Explored: v.explorer.Explores, Linked: p.IsLinked(), loggedIn: p.LoggedIn, checksum: crc32.ChecksumIEEE(r.Body),
	}
	if r.document != nil {
		w.Document, w.Assets = *r.document, codeOf(r.URL, r.document)
	}
	w.isFile = v.explorer.Static || isOlderThanResponse(r.header)
	if r.Succeeded() {
		w.Shape, w.Outline = readJSON(&r)
	}
	if !p.Crawled { // no rule requires it, and it would slow the crawl
		rest := bytes.ReplaceAll(withoutHost(r.Body, r.URL), []byte(p.URL.EscapedPath()), nil)
		w.Content = Fingerprint{len(rest), crc32.ChecksumIEEE(rest)}
	}
	return w
}

// Release frees everything but the response's status. w may be nil.
func (w *View) Release() {
	if w != nil {
		*w = View{Response: w.Response}
	}
}

// Shorten frees what only the first comparison of a page requires. w may be nil.
func (w *View) Shorten() {
	if w != nil {
		w.Document, w.IsShortened = *w.Summary(), true
	}
}

// Links returns the links that a crawler may follow, on any site. It prefers those that the browser
// has shown.
func (w *View) Links() iter.Seq[markup.Reference] {
	all := w.References
	if w.IsRendered() {
		all = w.Shown.References
	}
	return func(yield func(markup.Reference) bool) {
		for _, r := range all {
			isFollowed := r.Kind == markup.Link && !r.NoFollow && r.Target != ""
			if isFollowed && !yield(r) {
				return
			}
		}
	}
}

// LinkNames returns the distinct targets of Links that are on the page's own origin.
func (w *View) LinkNames() map[string]bool {
	names := map[string]bool{}
	for link := range w.Links() {
		if link.IsLocal() {
			names[w.NameOf(link)] = true
		}
	}
	return names
}

// NameOf includes a link's fragment only if that is a route, which only the browser can open.
func (w *View) NameOf(link markup.Reference) string {
	if w.IsRendered() && discover.IsInnerRoute(link.Fragment) {
		return link.Target + "#" + (&url.URL{Fragment: link.Fragment}).EscapedFragment()
	}
	return link.Target
}

// VisibleText prefers what the browser has shown.
func (w *View) VisibleText() markup.Text {
	if w.IsRendered() {
		return w.Shown.VisibleText
	}
	return w.Text
}

// ErrorMessages prefers those that the browser has shown.
func (w *View) ErrorMessages() []string {
	if w.IsRendered() {
		return w.Shown.Errors
	}
	return w.Errors
}

// LeadsToLogin is RequiresLogin, which also recognizes a script that navigates to a login form.
func (w *View) LeadsToLogin() bool {
	showsForm := w.IsRendered() && w.Shown.Password && w.Shown.VisibleText.Length <= maxLoginText
	return w.RequiresLogin() || showsForm && leavesPage(discover.WithInnerRoute(w.Requested), w.Shown.Route())
}

// ComparesContent reports whether the settings ask for more than a page's status and files.
func (w *View) ComparesContent() bool { return w.Explored || w.loggedIn }

// Reload requests the page of a view again. It returns that view if the body is the same, or is a file.
func (v *Variant) Reload(ctx context.Context, p *Target, first *View) *View {
	if first.isFile {
		return first
	}
	isSame := false
	r := v.get(ctx, first.Endpoint, v.Locate(p.URL), p, maxBody, func(r *Response) {
		if isSame = r.Succeeded() && crc32.ChecksumIEEE(r.Body) == first.checksum; !isSame {
			v.readDocument(p, r, nil)
		}
	})
	if isSame {
		return first
	}
	return v.Summarize(p, r)
}

// IsEmpty reports whether a page shows a visitor nothing.
func (w *View) IsEmpty() bool {
	switch {
	case w.IsRendered():
		return w.Shown.Blank && (w.Shown.VisibleText.Length == 0 || w.Shown.TextInWindow)
	case w.Status != http.StatusOK:
		return false
	case w.IsHTML():
		return !w.HasContent && !w.HasScripts
	}
	return w.Size == 0 && w.MediaType == ""
}

// IsShell reports whether a page has scripts, and without them shows at most a word such as "Loading".
func (w *View) IsShell() bool { return w.HasScripts && w.Text.Length < markup.MinText/4 && !w.HasLinks }

// ViewWithAssets requests a page, renders it if that applies, and loads its files.
func (v *Variant) ViewWithAssets(ctx context.Context, endpoint string, p *Target) *View {
	w := v.View(ctx, endpoint, p)
	v.Render(ctx, p, w, p.ExpectedText())
	v.LoadAssets(ctx, w)
	return w
}

// LooksBroken reports whether a view has a fault, unless stable turns out to respond alike.
func (w *View) LooksBroken() bool {
	return w.Symptom != classify.None || w.RedirectKind() != classify.WithinSite || len(w.Loaded.Broken) > 0
}

// IsPartial reports whether a limit has cut off the lines of a page.
func (w *View) IsPartial() bool {
	if w.IsRendered() {
		return w.Shown.Truncated || len(w.Shown.Lines) == markup.MaxLines
	}
	return w.Truncated || len(w.Lines) == markup.MaxLines
}

// Calls reports whether the browser has seen a page request data from a route of its site.
func (w *View) Calls(route string) bool {
	return w.Shown != nil && slices.ContainsFunc(slices.Concat(w.Shown.Files, w.Shown.NotSent), func(f File) bool {
		return f.Kind == browser.Data && !f.Foreign && classify.Route(http.MethodGet, f.URL.Path) == route
	})
}
