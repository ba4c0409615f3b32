package rehearsal

import (
	"context"
	"path"
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/safepath"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// inventedPath is one that no site has.
const inventedPath = "/dodona-no-such-page"

// A catchAll is how a site responds to inventedPath. If stable serves that, any visitor can have
// any path remembered.
type catchAll struct {
	stable   *fetch.View
	varies   bool // each response has other content, such as a nonce
	onCanary bool
}

// serves reports whether a response of stable comes from the catch-all route.
func (c *catchAll) serves(w *fetch.View) bool {
	alike := c.stable.Succeeded() && c.stable.MediaType == w.MediaType && c.stable.Content.Size == w.Content.Size
	return alike && (c.varies || c.stable.Content == w.Content)
}

// isNoPage reports whether the canary merely rejects a path that was never a page of the site.
func (e *explainer) isNoPage(ctx context.Context, t *probe) bool {
	p := t.page
	switch {
	case p.isRequired(), p.IsLinked(), p.matched:
		return false
	case classify.IsHidden(p.URL.Path):
		return true
	case !slices.Contains(rejections, classify.ParseSymptom(t.loss.Symptom)):
		return false
	}
	c := e.catchAllOf(ctx, t)
	if c == nil || !c.serves(p.Reference) {
		return false
	}
	// A single-page application serves its real pages from that route too.
	isDeepLink := func(p *page) bool { return p.URL.Path != "/" && path.Ext(p.URL.Path) == "" && c.stable.HasScripts }
	stillWorks := func(other *page) bool {
		isCompared := other.outcome == works && other.Reference != nil
		return isCompared && isDeepLink(other) && c.serves(other.Reference)
	}
	return !isDeepLink(p) || c.onCanary || slices.ContainsFunc(e.ledger.pages, stillWorks)
}

// catchAllOf requests inventedPath from a page's host. It returns nil if that is excluded.
func (e *explainer) catchAllOf(ctx context.Context, t *probe) *catchAll {
	target := *t.page.URL
	if c := e.invented[target.Host]; c != nil || safepath.Excluded(inventedPath, e.stable.Settings.Exclude) {
		return c
	}
	target.Path, target.RawPath, target.RawQuery = inventedPath, "", ""
	invented := newPage(&fetch.Target{Page: &donav1.Page{MediaType: t.page.MediaType}, URL: &target})
	c := &catchAll{stable: e.baseline.view(ctx, invented)}
	for tries := 1; tries < fetch.BriefRetries && c.stable.Transient(); tries++ {
		c.stable = e.baseline.view(ctx, invented)
	}
	if c.stable.Succeeded() {
		again := e.baseline.view(ctx, invented)
		c.varies = again.Succeeded() && again.Content != c.stable.Content
		canary := e.canary.View(ctx, t.endpoint, invented.Target)
		c.onCanary = canary.Succeeded() && !rules.HasMoved(c.stable, canary)
	}
	e.invented[target.Host] = c
	return c
}
