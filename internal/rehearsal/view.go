package rehearsal

import (
	"bytes"
	"cmp"
	"context"
	"hash/crc32"
	"net/http"
	"net/url"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
)

// A view is what one endpoint returned for a page. It keeps no body or headers.
type view struct {
	response
	size       int
	content    fingerprint
	outline    outline
	cors       corsGrant
	hasScripts bool    // also inline ones
	assets     []asset // also those on other hosts
	loaded     loadedAssets
	loggedIn   bool

	// These require the explore setting.
	explored, linked, crawled bool
	isCopy                    bool // of the canary's view, because both bodies are the same
	markup
	shown *rendering // nil unless the browser has opened the page
}

// A fingerprint identifies a body, apart from the places where it repeats its own host or path.
type fingerprint struct {
	size     int
	checksum uint32
}

// view requests a page, but not its assets.
func (v *variant) view(ctx context.Context, endpoint string, p *pageTarget) *view {
	if v.usesForm(p) {
		return v.viewInSession(ctx, endpoint, p)
	}
	w := v.summarize(p, v.request(ctx, endpoint, p))
	if p.first {
		v.deniesFirstPage = w.symptom == classify.Denied || w.redirectKind() == classify.ToOtherSite
	}
	if w.succeeded() && v.firstServed[endpoint] == nil {
		v.firstServed[endpoint] = p
	}
	return w
}

// request returns the response for a page, with its body.
func (v *variant) request(ctx context.Context, endpoint string, p *pageTarget) response {
	return v.get(ctx, endpoint, v.locate(p.url), p, maxBody)
}

// summarize turns a response into a view.
func (v *variant) summarize(p *pageTarget, r response) *view {
	d := structureOnly
	switch {
	case v.explorer.on && v.keepsLines(p):
		d = withLines
	case v.explorer.on:
		d = withText
	}
	w := v.read(p, r, d)
	if w.succeeded() && isJSON(w.mediaType) && !w.truncated {
		w.outline = outlineOf(r.body)
	}
	rest := bytes.ReplaceAll(r.body, []byte(r.url.Host), nil)
	rest = bytes.ReplaceAll(rest, []byte(p.url.EscapedPath()), nil)
	w.content = fingerprint{len(rest), crc32.ChecksumIEEE(rest)}
	return w
}

func (v *variant) keepsLines(p *pageTarget) bool { return v.explorer.keepLines && !p.loggedIn }

// skim is a faster summarize for a page whose content is not compared.
func (v *variant) skim(p *pageTarget, r response) *view { return v.read(p, r, structureOnly) }

func (v *variant) read(p *pageTarget, r response, d depth) *view {
	w := &view{response: r, loggedIn: p.loggedIn, linked: p.isLinked(), crawled: p.crawled, explored: v.explorer.on}
	if w.isHTML() {
		m := readMarkup(w.url, w.header, w.body, d)
		w.assets, w.hasScripts = m.assets, m.hasScripts
		if w.explored {
			w.markup = m.markup
		}
	}
	w.cors = grantOf(w.header, p.CorsOrigin)
	w.size, w.body, w.header = len(w.body), nil, nil
	return w
}

// copyFor returns the view of stable's response that has the same body.
func (w *view) copyFor(stable response) *view {
	other := *w
	stable.body, stable.header = nil, nil
	other.response, other.isCopy = stable, true
	return &other
}

// release frees everything but the response's status. w may be nil.
func (w *view) release() {
	if w != nil {
		*w = view{response: w.response}
	}
}

// takeAnchors returns the links of the markup and of the rendered page, and frees the former.
func (w *view) takeAnchors() (base *url.URL, anchors []discover.Anchor) {
	anchors, w.anchors = w.anchors, nil
	if w.isRendered() {
		for _, link := range w.shown.links {
			anchors = append(anchors, discover.Anchor{Reference: link.String()})
		}
	}
	return cmp.Or(w.base, w.url), anchors
}

func (w *view) allLinks() []*url.URL {
	if w.isRendered() {
		return w.shown.links
	}
	return w.links
}

// isEmpty reports whether a page shows a visitor nothing.
func (w *view) isEmpty() bool {
	switch {
	case w.isRendered():
		return w.shown.Blank && (w.shown.text.length == 0 || w.shown.TextInWindow)
	case w.status != http.StatusOK:
		return false
	case w.isHTML():
		return !w.hasContent && !w.hasScripts
	}
	return w.size == 0 && w.mediaType == ""
}

// isShell reports whether a page has scripts, and without them shows at most a word such as "Loading".
func (w *view) isShell() bool { return w.hasScripts && w.textSize < minText/4 && !w.hasLinks }

func (v *variant) viewWithAssets(ctx context.Context, endpoint string, p *pageTarget) *view {
	w := v.view(ctx, endpoint, p)
	v.render(ctx, p, w, p.expectedText())
	if !w.isRendered() {
		v.loadAssets(ctx, w)
	}
	return w
}

// looksBroken reports whether a view has a fault, unless stable turns out to respond alike.
func (w *view) looksBroken() bool {
	return w.symptom != classify.None || w.redirectKind() != classify.WithinSite || len(w.loaded.broken) > 0
}

// isPartial reports whether a limit has cut off the lines of a page.
func (w *view) isPartial() bool {
	if w.isRendered() {
		return w.shown.Truncated || len(w.shown.lines) == maxQuoted
	}
	return w.truncated || len(w.lines) == maxQuoted
}
