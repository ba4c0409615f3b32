package rehearsal

import (
	"context"
	"fmt"
	"maps"
	"net/url"
	"slices"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

const (
	// linkSample is how many of a page's new links are requested. After maxNewLinks, that is done
	// only for a page that has replaced a group of its links, or after maxGroupLinks most of them.
	linkSample    = 4
	maxNewLinks   = 12
	maxGroupLinks = 60
	maxTested     = 400
)

type linkKey struct{ endpoint, url string }

type linkResult struct {
	problem string // empty unless the link is dead
	at      time.Time
}

// A linkTester requests samples of the links that a page has gained or lost.
type linkTester struct {
	*scope
	ledger  *ledger
	siteMap *siteMap

	tested map[linkKey]linkResult
	dead   []report.DeadLink
}

// deadReplacement finds a wrong prefix or host name: the canary has replaced most of a page's links,
// or a whole group of them, with dead ones. It describes one of those. Fewer dead links are a note.
func (t *linkTester) deadReplacement(ctx context.Context, p *page, canary *fetch.View) string {
	stable := p.Reference
	isAlike := t.explorer.Explores && canary.Succeeded() && stable.IsRendered() == canary.IsRendered()
	applies := isAlike && p.isPublic() && !t.isAccepted(p, classify.NotFound.String())
	if !applies || hasSameLinks(stable, canary) {
		return ""
	}
	before, after := nearLinks(stable), nearLinks(canary)
	addedNames, goneNames := onlyIn(after, before), onlyIn(before, after)
	if dead := t.deadMerger(ctx, p, canary, addedNames, goneNames); dead != "" {
		return dead
	}
	leavesToCrawl := p.Crawled && t.siteMap.pages < t.siteMap.limit
	wantsSample := !leavesToCrawl && len(t.tested) < maxNewLinks
	mayBeReplaced := len(addedNames) > 1 && len(goneNames) > 0 && t.mayTest(p)
	if !wantsSample && !mayBeReplaced {
		return ""
	}
	added, gone := t.siteMap.followable(ctx, p, canary, addedNames), t.siteMap.followable(ctx, p, stable, goneNames)
	replacedGroup := min(len(added), len(gone)) >= classify.ManyRoutes && (len(t.tested) < maxGroupLinks || p.announced)
	replacedMost := 2*len(added) > len(after)-len(addedNames)+len(added) && len(gone) > 0
	isReplaced := replacedGroup || replacedMost
	if !isReplaced && !wantsSample {
		return ""
	}
	dead, mostly := t.sample(ctx, t.canary, p, canary, added)
	if isReplaced && mostly && len(dead) > 1 {
		if _, wereDead := t.sample(ctx, t.stable, p, stable, gone); !wereDead {
			return dead[0].Link + ", which " + dead[0].Reason
		}
	}
	t.dead = append(t.dead, dead...)
	return ""
}

func (t *linkTester) mayTest(p *page) bool { return len(t.tested) < maxTested || p.announced }

// deadMerger finds a list whose links all lead to one dead URL, as when a template has lost its IDs.
func (t *linkTester) deadMerger(ctx context.Context, p *page, canary *fetch.View, addedNames, goneNames []string) string {
	if len(addedNames) == 0 || len(goneNames) < 2 || !t.mayTest(p) {
		return ""
	}
	stable := p.Reference
	name, replacedNames := mergedLinks(stable, canary, addedNames, goneNames)
	if len(replacedNames) < 2 {
		return ""
	}
	replaced := t.siteMap.followable(ctx, p, stable, replacedNames)
	replacedMost := len(replaced) > 1 && 2*len(replaced) > len(nearLinks(stable))
	if len(replaced) < classify.ManyRoutes && !replacedMost {
		return ""
	}
	dead, _ := t.sample(ctx, t.canary, p, canary, t.siteMap.followable(ctx, p, canary, []string{name}))
	if len(dead) == 0 {
		return ""
	}
	if _, wereDead := t.sample(ctx, t.stable, p, stable, replaced); wereDead {
		return ""
	}
	return dead[0].Link + ", which " + dead[0].Reason
}

// mergedLinks returns the added link that takes the place of the most lost ones, and those. It
// compares their places, because a page may drop a list, and have a new link in its menu and footer.
func mergedLinks(stable, canary *fetch.View, added, gone []string) (name string, replaced []string) {
	lost, gained := placesOf(stable, gone), placesOf(canary, added)
	byName := map[string][]string{}
	for _, place := range slices.Sorted(maps.Keys(lost)) {
		counts := map[string]int{}
		for _, link := range gained[place] {
			counts[link]++
		}
		candidates := distinct(lost[place])
		// Each of the other added links has replaced a lost one too.
		left := max(len(candidates)-(len(counts)-1), 0)
		for link, n := range counts {
			byName[link] = append(byName[link], candidates[:min(n, left)]...)
		}
	}
	for _, link := range added {
		if all := distinct(byName[link]); len(all) > len(replaced) {
			name, replaced = link, all
		}
	}
	return name, replaced
}

// placesOf groups each occurrence of some of a view's nearLinks by the last other link before it.
func placesOf(w *fetch.View, names []string) map[string][]string {
	selected := map[string]bool{}
	for _, name := range names {
		selected[name] = true
	}
	places := map[string][]string{}
	place := ""
	for link := range w.Links() {
		switch name := nearName(w, link); {
		case selected[name]:
			places[place] = append(places[place], name)
		case name != "":
			place = name
		}
	}
	return places
}

// hasSameLinks is a shortcut for the usual change, which leaves the links alone.
func hasSameLinks(stable, canary *fetch.View) bool {
	isSame := func(a, b markup.Reference) bool {
		return a.Kind == b.Kind && (a.Target == b.Target || !a.Kind.IsLink())
	}
	return !stable.IsRendered() && slices.EqualFunc(stable.References, canary.References, isSame)
}

// onlyIn returns the names that another list lacks.
func onlyIn(names, other []string) []string {
	shared := make(map[string]bool, len(other))
	for _, name := range other {
		shared[name] = true
	}
	return slices.DeleteFunc(slices.Clone(names), func(name string) bool { return shared[name] })
}

// sample describes the dead ones of the first few links of a view.
func (t *linkTester) sample(ctx context.Context, v *fetch.Variant, p *page, w *fetch.View, links []*url.URL) (dead []report.DeadLink, mostly bool) {
	links = links[:min(len(links), linkSample)]
	for _, link := range links {
		problem, name := t.test(ctx, v, p, w, link), link.String()
		if classify.SameHost(w.URL, link) && !hasWrongScheme(w, link) {
			name = discover.LocalName(link)
		}
		if problem != "" {
			dead = append(dead, report.DeadLink{Page: t.ledger.nameOf(p), Link: fmt.Sprintf("%.120s", name), Reason: problem})
		}
	}
	return dead, 2*len(dead) > len(links)
}

func (t *linkTester) test(ctx context.Context, v *fetch.Variant, p *page, w *fetch.View, link *url.URL) (problem string) {
	if !classify.SameHost(w.URL, link) {
		return fetch.OnOwnMachine
	}
	if hasWrongScheme(w, link) {
		return "has the wrong scheme for its port"
	}
	key := linkKey{w.Endpoint, link.String()}
	result, known := t.tested[key]
	mayHaveRecovered := result.problem != "" && time.Since(result.at) >= fetch.RetryPause
	if known && !mayHaveRecovered {
		return result.problem
	}
	linked := t.siteMap.linkedPage(ctx, p, link)
	got := v.Get(ctx, w.Endpoint, v.Locate(linked.URL), linked.Target, 1)
	fails := slices.Contains([]classify.Symptom{classify.NotFound, classify.Failure, classify.RedirectLoop}, got.Symptom)
	if fails && !got.Throttled() {
		problem = got.Describe()
	}
	t.tested[key] = linkResult{problem, time.Now()}
	return problem
}
