package rehearsal

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/shape"
)

// maxWithoutCORS is how many needless requests stable gets for remembered pages without CORS. After
// that, it gets a separate CORS request only for listed pages, for linked JSON and for responses with
// "Vary: Origin", because most sites have no CORS, and stable is serving visitors.
const maxWithoutCORS = 3

// A comparer collects what rules.Compare needs to know about a page: stable's files, a sample of the
// canary's new links, and the other pages. The crawl and the confirmation share it.
type comparer struct {
	*scope
	ledger *ledger
	links  *linkTester
	fields *fields

	knowledge   rules.Site
	layout      *fetch.View                 // of the first page, as knowledge has it
	moves       map[string]map[*page]string // by new destination, with the route on stable
	sameText    map[uint32]map[*page]uint32 // by new text, with the text on stable
	withoutCORS int                         // the pages for which an Origin made no difference

	// reopened has the pages that passed as moved, before many others had the same destination.
	reopened []*page
}

func newComparer(l *ledger, links *linkTester, f *fields) *comparer {
	return &comparer{
		scope: l.scope, ledger: l, links: links, fields: f, knowledge: rules.NewSite(!l.options.BothVersions),
		moves: map[string]map[*page]string{}, sameText: map[uint32]map[*page]uint32{},
	}
}

// pairOf requires no request, and considers no other page's changes.
func (c *comparer) pairOf(p *page, canary *fetch.View) rules.Pair {
	if first := c.ledger.firstPage().Reference; first != nil && first != c.layout {
		c.layout, c.knowledge.Layout, c.knowledge.LayoutLinks = first, first.VisibleText(), first.LinkNames()
	}
	pair := rules.Pair{
		Stable: p.Reference, Canary: canary, Site: c.knowledge, MayQuote: p.mayQuote(),
		Accepts: func(symptom string) bool { return c.isAccepted(p, symptom) },
	}
	if p.First || p.LoggedIn {
		pair.Site.Layout, pair.Site.LayoutLinks = markup.Text{}, nil
	}
	if p.Reference.Symptom == classify.NotFound {
		pair.IsNewlyLinked = p.isLinkedOn(discover.Canary) && !p.isLinkedOn(discover.Stable) && !c.failsOnStableToo(p)
	}
	return pair
}

// failsOnStableToo reports whether stable fails for its own records of a page's route.
func (c *comparer) failsOnStableToo(p *page) bool {
	return slices.ContainsFunc(c.ledger.pages, func(other *page) bool {
		return other.failsOnStable && discover.DifferOnlyInIDs(other.URL, p.URL)
	})
}

// quickLoss compares one more response with a page's reference, without any further request.
func (c *comparer) quickLoss(p *page, w *fetch.View) *rules.Loss {
	return redacted(p, w, rules.Compare(c.pairOf(p, w)))
}

// loss is the complete comparison, once loadBaseline has run. seen has the shape of the canary's
// earlier responses, and gets that of this one.
func (c *comparer) loss(ctx context.Context, p *page, canary *fetch.View, seen *shape.Shape) *rules.Loss {
	c.completeCORS(ctx, p, canary)
	if p.Landing && lacksLoginRequest(c.stable, canary) {
		return rules.NotSent
	}
	pair := c.pairOf(p, canary)
	if !p.LoggedIn && p.Reference.Succeeded() && !p.Reference.IsCopy {
		pair.SharesDestination, pair.SharesText = c.sharesDestination(p, pair), c.sharesText(p, pair)
		pair.DeadReplacement = c.links.deadReplacement(ctx, p, canary)
	}
	found := redacted(p, canary, rules.Compare(pair))
	if found != nil && found != rules.NotSent {
		found.What = c.hideCredentials(found.What)
	}
	return cmp.Or(c.fields.lostAuthentication(p, canary), found, c.fields.lostFields(p, canary, seen))
}

// loadBaseline requests stable's files only if they decide the comparison, and reports whether they do.
func (c *comparer) loadBaseline(ctx context.Context, p *page, canary *fetch.View) bool {
	stable := p.Reference
	isMarkup := !stable.IsRendered() || !canary.IsRendered()
	var broken []fetch.CheckedFile
	needsCode := isMarkup && canary.Succeeded() && len(canary.Assets) == 0
	for _, f := range canary.Loaded.Files {
		if f.IsBroken() && !c.knowledge.Tolerates(f.Path) {
			broken = append(broken, f)
			needsCode = needsCode || f.Kind.IsCode()
		}
	}
	if needsCode || len(broken) > 0 {
		c.stable.LoadBaseline(ctx, stable, canary, broken, needsCode)
	}
	return needsCode
}

// sharesDestination finds an error page with an ordinary name: many routes newly lead to it.
func (c *comparer) sharesDestination(p *page, pair rules.Pair) bool {
	key := rules.NewDestination(pair)
	if key == "" || p.cause == notAPage || c.isIntended(p, classify.Redirect) {
		return false
	}
	if c.moves[key] == nil {
		c.moves[key] = map[*page]string{}
	}
	moved := c.moves[key]
	wereMany := areMany(moved)
	moved[p] = strings.TrimSuffix(discover.Route(p.Reference.Destination()), "/")
	if !wereMany && areMany(moved) {
		c.reopened = append(c.reopened, c.ledger.pagesWhere(func(other *page) bool { _, found := moved[other]; return found && other != p })...)
	}
	return areMany(moved)
}

// isIntended keeps a page from counting toward a pattern, if its own loss would be no difference.
func (c *comparer) isIntended(p *page, symptom classify.Symptom) bool {
	return c.isAccepted(p, symptom.String()) || isRemoval(p, &rules.Loss{Symptom: symptom.String()})
}

// areMany counts the routes once that already lead to one page on stable.
func areMany(moved map[*page]string) bool {
	routes := map[string]bool{}
	for p, route := range moved {
		if p.cause != notAPage {
			routes[route] = true
		}
	}
	return len(routes) >= classify.ManyRoutes
}

// sharesText finds pages that differ from each other on stable, but not on the canary.
func (c *comparer) sharesText(p *page, pair rules.Pair) bool {
	before, after, isReplaced := rules.NewText(pair)
	if !isReplaced || c.isIntended(p, classify.Empty) {
		return false
	}
	alike := c.sameText[after]
	// If the text on stable changes by itself, the pages may be one under several names.
	if earlier, seen := alike[p]; seen && earlier != before {
		return false
	}
	if alike == nil {
		alike = map[*page]uint32{}
		c.sameText[after] = alike
	}
	alike[p] = before
	return len(slices.Compact(slices.Sorted(maps.Values(alike)))) >= classify.ManyRoutes
}

// completeCORS tests a page with an Origin if it may be meant for other sites.
func (c *comparer) completeCORS(ctx context.Context, p *page, canary *fetch.View) {
	stable := p.Reference
	if !stable.Succeeded() || !canary.Succeeded() || c.stable.UsesForm(p.Target) {
		return
	}
	isLinkedJSON := p.IsLinked() && shape.IsJSON(stable.MediaType)
	isKnownAPI := !p.IsLinked() && (!stable.IsHTML() || stable.CORS.Varies)
	isWorthARequest := p.Listed || stable.CORS.Varies || c.withoutCORS < maxWithoutCORS
	needsTest := isLinkedJSON || isKnownAPI && isWorthARequest
	isUnknown := needsTest && !stable.CORS.IsKnown && !c.options.Static
	if stable.CORS.Origin == "" && !isUnknown {
		return
	}
	c.canary.TestCORS(ctx, p.Target, canary)
	if canary.CORS.Read || stable.CORS.Origin != "" {
		return
	}
	c.stable.TestCORS(ctx, p.Target, stable)
	if stable.CORS.Origin == "" && !isLinkedJSON {
		c.withoutCORS++
	}
}
