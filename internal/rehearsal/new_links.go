package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
)

const (
	// linkSample is how many of a page's new links are requested. After maxNewLinks, that is done
	// only for a page that has replaced most of its links, or until maxGroupLinks a group of them.
	maxGroupLinks = 60
	linkSample    = 4
	maxNewLinks   = 12
)

type linkKey struct{ endpoint, url string }

type linkResult struct {
	problem string // empty unless the link is dead
	at      time.Time
}

// lostLinks finds a wrong prefix or host name: the canary has replaced most of a page's links, or
// a whole group of them, with dead ones. Fewer dead links are a note.
func (r *run) lostLinks(ctx context.Context, p *page, canary *fetch.View) *rules.Loss {
	stable, symptom := p.Reference, classify.NotFound.String()
	isAlike := r.explorer.Explores && stable.Succeeded() && stable.IsRendered() == canary.IsRendered()
	if !isAlike || !p.isPublic() || r.isAccepted(p, symptom) {
		return nil
	}
	isSameLink := func(a, b *url.URL) bool { return linkName(stable, a) == linkName(canary, b) }
	if slices.EqualFunc(stable.AllLinks(), canary.AllLinks(), isSameLink) {
		return nil
	}
	before, after := r.linksOf(ctx, p, stable), r.linksOf(ctx, p, canary)
	added, gone := linksOnlyIn(canary, after, stable, before), linksOnlyIn(stable, before, canary, after)
	replacedGroup := min(len(added), len(gone)) >= classify.ManyRoutes && len(r.crawl.tested) < maxGroupLinks
	replaced := 2*len(added) > len(after) && len(gone) > 0 || replacedGroup
	if !replaced && len(r.crawl.tested) >= maxNewLinks {
		return nil
	}
	dead, mostly := r.deadLinks(ctx, r.canary, p, canary, added)
	if replaced && mostly && len(dead) > 1 {
		if _, wereDead := r.deadLinks(ctx, r.stable, p, stable, gone); !wereDead {
			return &rules.Loss{Symptom: symptom, What: "has dead links in place of working ones, such as " + dead[0].Link + ", which " + dead[0].Reason}
		}
	}
	r.dead = append(r.dead, dead...)
	return nil
}

// linksOnlyIn returns the links of a view that another view lacks.
func linksOnlyIn(w *fetch.View, links []*url.URL, other *fetch.View, otherLinks []*url.URL) []*url.URL {
	shared := map[string]bool{}
	for _, link := range otherLinks {
		shared[linkName(other, link)] = true
	}
	return slices.DeleteFunc(slices.Clone(links), func(link *url.URL) bool { return shared[linkName(w, link)] })
}

func linkName(w *fetch.View, link *url.URL) string {
	if classify.SameHost(w.URL, link) && !hasWrongScheme(w, link) {
		return discover.LocalName(link)
	}
	return link.String()
}

// hasWrongScheme reports whether a link names the page's own port with the other protocol.
func hasWrongScheme(w *fetch.View, link *url.URL) bool {
	return link.Port() != "" && link.Host == w.URL.Host && link.Scheme != w.URL.Scheme
}

// deadLinks describes the dead ones in a sample of a view's links.
func (r *run) deadLinks(ctx context.Context, v *fetch.Variant, p *page, w *fetch.View, links []*url.URL) (dead []report.DeadLink, mostly bool) {
	sample := links[:min(len(links), linkSample)]
	for _, link := range sample {
		if problem := r.testLink(ctx, v, p, w, link); problem != "" {
			dead = append(dead, report.DeadLink{Page: r.nameOf(p), Link: fmt.Sprintf("%.120s", linkName(w, link)), Reason: problem})
		}
	}
	return dead, 2*len(dead) > len(sample)
}

func (r *run) testLink(ctx context.Context, v *fetch.Variant, p *page, w *fetch.View, link *url.URL) (problem string) {
	if !classify.SameHost(w.URL, link) {
		return fetch.OnOwnMachine
	}
	if hasWrongScheme(w, link) {
		return "has the wrong scheme for its port"
	}
	key := linkKey{w.Endpoint, link.String()}
	result, known := r.crawl.tested[key]
	mayHaveRecovered := result.problem != "" && time.Since(result.at) >= fetch.RetryPause
	if known && !mayHaveRecovered {
		return result.problem
	}
	linked := r.linkedPage(ctx, p, link)
	got := v.Get(ctx, w.Endpoint, v.Locate(linked.URL), linked.Target, 1)
	fails := slices.Contains([]classify.Symptom{classify.NotFound, classify.Failure, classify.RedirectLoop}, got.Symptom)
	if fails && !got.Throttled() {
		problem = got.Describe()
	}
	r.crawl.tested[key] = linkResult{problem, time.Now()}
	return problem
}

// collectDeadLinks adds those of the crawl, and notes the ones that are not differences.
func (r *run) collectDeadLinks() {
	outcomes := map[string]outcome{}
	for _, p := range r.pages {
		outcomes[r.nameOf(p)] = p.outcome
		if !p.isMissing || !r.isLinkedBy(p, discover.Canary) || r.isAccepted(p, classify.NotFound.String()) {
			continue
		}
		if link := r.crawl.frontier.Find(p.URL); link.IsNew() || p.outcome == removed {
			r.dead = append(r.dead, report.DeadLink{Page: link.Source, Link: r.nameOf(p), Reason: p.absence})
			p.outcome, p.cause = cmp.Or(p.outcome, deadLink), ""
		}
	}
	seen := map[string]bool{}
	r.dead = slices.DeleteFunc(r.dead, func(link report.DeadLink) bool {
		isSettled := seen[link.Link] || outcomes[link.Link] == differs || outcomes[link.Link] == works
		seen[link.Link] = true
		return isSettled
	})
	if len(r.dead) >= classify.ManyRoutes {
		r.note("%s has at least %d dead links that are new, or that work on %s", r.canary.Name, len(r.dead), r.stable.Name)
	}
	for _, link := range r.dead[:min(len(r.dead), maxNewLinks)] {
		which := "a new link"
		if outcomes[link.Link] == removed {
			which = "a link"
		}
		r.note("%s has %s to %s, which %s, on the page %s", r.canary.Name, which, link.Link, link.Reason, link.Page)
	}
}
