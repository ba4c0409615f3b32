package rehearsal

import (
	"context"
	"path"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// inventedPath is one that no site has.
const inventedPath = "/dodona-no-such-page"

// A catchAll is how a site responds to inventedPath. If stable serves that, any visitor can have
// any path remembered.
type catchAll struct {
	stable   *view
	varies   bool // each response has other content, such as a nonce
	onCanary bool
}

// serves reports whether a response of stable comes from the catch-all route.
func (c *catchAll) serves(w *view) bool {
	alike := c.stable.succeeded() && c.stable.mediaType == w.mediaType && c.stable.content.size == w.content.size
	return alike && (c.varies || c.stable.content == w.content)
}

// rejections are the symptoms of a path that was blocked or removed on purpose.
var rejections = []classify.Symptom{classify.NotFound, classify.Denied, classify.ClientError, classify.Redirect}

// isNoPage reports whether the canary merely rejects a path that was never a page of the site.
func (r *run) isNoPage(ctx context.Context, t *probe) bool {
	p := t.page
	switch {
	case p.isRequired(), p.isLinked(), p.matched:
		return false
	case classify.IsHidden(p.url.Path):
		return true
	case !slices.Contains(rejections, classify.ParseSymptom(t.loss.symptom)):
		return false
	}
	c := r.catchAllOf(ctx, t)
	if c == nil || !c.serves(p.reference) {
		return false
	}
	// A single-page application serves its real pages from that route too.
	isDeepLink := func(p *page) bool { return p.url.Path != "/" && path.Ext(p.url.Path) == "" && c.stable.hasScripts }
	stillWorks := func(other *page) bool {
		isCompared := other.outcome == works && other.reference != nil
		return isCompared && isDeepLink(other) && c.serves(other.reference)
	}
	return !isDeepLink(p) || c.onCanary || slices.ContainsFunc(r.pages, stillWorks)
}

// catchAllOf requests inventedPath from a page's host. It returns nil if that is excluded.
func (r *run) catchAllOf(ctx context.Context, t *probe) *catchAll {
	target := *t.page.url
	if c := r.invented[target.Host]; c != nil || safepath.Excluded(inventedPath, r.stable.settings.Exclude) {
		return c
	}
	target.Path, target.RawPath, target.RawQuery = inventedPath, "", ""
	invented := &page{pageTarget: &pageTarget{Page: &donav1.Page{MediaType: t.page.MediaType}, url: &target}}
	c := &catchAll{stable: r.viewStable(ctx, invented)}
	for tries := 1; tries < briefRetries && c.stable.transient(); tries++ {
		c.stable = r.viewStable(ctx, invented)
	}
	if c.stable.succeeded() {
		again := r.viewStable(ctx, invented)
		c.varies = again.succeeded() && again.content != c.stable.content
		canary := r.canary.view(ctx, t.endpoint, invented.pageTarget)
		c.onCanary = canary.succeeded() && !hasMoved(c.stable, canary)
	}
	r.invented[target.Host] = c
	return c
}
