package fetch

import (
	"bytes"
	"cmp"
	"context"
	"hash/crc32"
	"net/http"
	"net/url"
	"slices"

	"github.com/dodona-project/dodona/internal/browser"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/shape"
)

// A View is what one endpoint returned for a page. It keeps no body or headers.
type View struct {
	Response
	Size       int
	Content    Fingerprint
	Shape      *shape.Shape  // nil unless the body is valid JSON
	Outline    shape.Outline // zero unless it is also complete
	CORS       CORSGrant
	HasScripts bool    // also inline ones
	Assets     []Asset // also those on other hosts
	Loaded     LoadedAssets
	loggedIn   bool

	// These require the explore setting.
	Explored, Linked, crawled bool
	IsCopy                    bool // of the canary's view, because both bodies are the same
	Markup
	Shown *Rendering // nil unless the browser has opened the page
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
	w := v.summarizeOnce(p, v.Request(ctx, endpoint, p))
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

// summarizeOnce does not parse the same body again, which a series of requests often returns.
func (v *Variant) summarizeOnce(p *Target, r Response) *View {
	if v.latest.page != p || !v.latest.response.HasSameContent(&r) {
		v.latest = reading{p, r, *v.Summarize(p, r)}
	}
	w := v.latest.view
	w.CORS = grantOf(r.header, p.CorsOrigin)
	r.Body, r.header = nil, nil
	w.Response = r
	return &w
}

// Request returns the response for a page, with its body.
func (v *Variant) Request(ctx context.Context, endpoint string, p *Target) Response {
	return v.Get(ctx, endpoint, v.Locate(p.URL), p, maxBody)
}

// Summarize turns a response into a view.
func (v *Variant) Summarize(p *Target, r Response) *View {
	d := structureOnly
	switch {
	case v.explorer.Explores && v.keepsLines(p):
		d = withLines
	case v.explorer.Explores:
		d = withText
	}
	w := v.read(p, r, d)
	if w.Succeeded() && shape.IsJSON(w.MediaType) {
		w.Shape, w.Outline = shape.Parse(r.Body, !w.Truncated)
	}
	if p.Crawled {
		return w
	}
	rest := bytes.ReplaceAll(r.Body, []byte(r.URL.Host), nil)
	rest = bytes.ReplaceAll(rest, []byte(p.URL.EscapedPath()), nil)
	w.Content = Fingerprint{len(rest), crc32.ChecksumIEEE(rest)}
	return w
}

func (v *Variant) keepsLines(p *Target) bool { return v.explorer.KeepLines && !p.LoggedIn }

// Skim is a faster Summarize for a page whose content is not compared.
func (v *Variant) Skim(p *Target, r Response) *View { return v.read(p, r, structureOnly) }

func (v *Variant) read(p *Target, r Response, d depth) *View {
	w := &View{Response: r, loggedIn: p.LoggedIn, Linked: p.IsLinked(), crawled: p.Crawled, Explored: v.explorer.Explores}
	if w.IsHTML() {
		m := readMarkup(w.URL, w.header, w.Body, d)
		w.Assets, w.HasScripts = m.assets, m.hasScripts
		if w.Explored {
			w.Markup = m.Markup
		}
	}
	w.CORS = grantOf(w.header, p.CorsOrigin)
	w.Size, w.Body, w.header = len(w.Body), nil, nil
	return w
}

// CopyFor returns the view of stable's response that has the same body.
func (w *View) CopyFor(stable Response) *View {
	other := *w
	stable.Body, stable.header = nil, nil
	other.Response, other.IsCopy = stable, true
	return &other
}

// Release frees everything but the response's status. w may be nil.
func (w *View) Release() {
	if w != nil {
		*w = View{Response: w.Response}
	}
}

// TakeAnchors returns the links of the markup and of the rendered page, and frees the former.
func (w *View) TakeAnchors() (base *url.URL, anchors []discover.Anchor) {
	anchors, w.anchors = w.anchors, nil
	if w.IsRendered() {
		for _, link := range w.Shown.links {
			anchors = append(anchors, discover.Anchor{Reference: link.String()})
		}
	}
	return cmp.Or(w.base, w.URL), anchors
}

// AllLinks prefers the links that the browser has shown.
func (w *View) AllLinks() []*url.URL {
	if w.IsRendered() {
		return w.Shown.links
	}
	return w.Links
}

// IsEmpty reports whether a page shows a visitor nothing.
func (w *View) IsEmpty() bool {
	switch {
	case w.IsRendered():
		return w.Shown.Blank && (w.Shown.VisibleText.Length == 0 || w.Shown.TextInWindow)
	case w.Status != http.StatusOK:
		return false
	case w.IsHTML():
		return !w.hasContent && !w.HasScripts
	}
	return w.Size == 0 && w.MediaType == ""
}

// IsShell reports whether a page has scripts, and without them shows at most a word such as "Loading".
func (w *View) IsShell() bool { return w.HasScripts && w.textSize < MinText/4 && !w.hasLinks }

// ViewWithAssets requests a page, and then renders it or loads its assets.
func (v *Variant) ViewWithAssets(ctx context.Context, endpoint string, p *Target) *View {
	w := v.View(ctx, endpoint, p)
	v.Render(ctx, p, w, p.ExpectedText())
	if !w.IsRendered() {
		v.LoadAssets(ctx, w)
	}
	return w
}

// LooksBroken reports whether a view has a fault, unless stable turns out to respond alike.
func (w *View) LooksBroken() bool {
	return w.Symptom != classify.None || w.RedirectKind() != classify.WithinSite || len(w.Loaded.Broken) > 0
}

// IsPartial reports whether a limit has cut off the lines of a page.
func (w *View) IsPartial() bool {
	if w.IsRendered() {
		return w.Shown.Truncated || len(w.Shown.Lines) == maxQuoted
	}
	return w.Truncated || len(w.Lines) == maxQuoted
}

// Calls reports whether the browser has seen a page request data from a route of its site.
func (w *View) Calls(route string) bool {
	return w.Shown != nil && slices.ContainsFunc(slices.Concat(w.Shown.Files, w.Shown.NotSent), func(f File) bool {
		return f.Kind == browser.Data && !f.Foreign && classify.Route(http.MethodGet, f.URL.Path) == route
	})
}
