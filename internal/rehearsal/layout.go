package rehearsal

import (
	"cmp"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
)

// A page has lost its content if it had manyOwnLinks, and has fewOwnLinks, such as a breadcrumb.
const (
	manyOwnLinks = 10
	fewOwnLinks  = 2
)

// lostWithinLayout finds an error message or an empty list between the site's usual menu and footer,
// whose text hides the loss. It requires other pages to tell content from layout.
func (r *run) lostWithinLayout(p *page, canary *view) *loss {
	stable := p.reference
	before, after := stable.text, canary.text
	isKnown := stable.shown == nil && !mayRenderLater(stable, canary)
	if stable.isRendered() && canary.isRendered() {
		before, after = stable.shown.text, canary.shown.text
		isKnown = !canary.shown.Password && !lacksRequest(stable.shown, canary.shown)
	}
	changed := before.length > 0 && after.length > 0 && before.hash != after.hash
	intended := hasMoved(stable, canary) || r.isAccepted(p, classify.Empty.String())
	if !isKnown || !changed || intended {
		return nil
	}
	var lostLinks *loss
	if after.length < before.length && !before.isMostlyIn(after) {
		lostLinks = r.lostOwnLinks(stable, canary)
	}
	return cmp.Or(r.lostToOneText(p, before, after), lostLinks)
}

// lostToOneText finds pages that differ from each other on stable, but not on the canary.
func (r *run) lostToOneText(p *page, before, after text) *loss {
	alike := r.sameText[after.hash]
	// If the text on stable changes by itself, the pages may be one under several names.
	if earlier, seen := alike[p]; seen && earlier != before.hash {
		return nil
	}
	if alike == nil {
		alike = map[*page]uint32{}
		r.sameText[after.hash] = alike
	}
	alike[p] = before.hash
	if len(slices.Compact(slices.Sorted(maps.Values(alike)))) < classify.ManyRoutes {
		return nil
	}
	return &loss{symptom: classify.Empty.String(), what: "shows the same text as other pages", stable: "has its own content"}
}

// lostOwnLinks counts the links that the site's first page does not have too.
func (r *run) lostOwnLinks(stable, canary *view) *loss {
	first := r.firstPage().reference
	if first == nil || len(canary.allLinks()) == 0 { // the links may have nofollow
		return nil
	}
	count := func(w *view) int {
		own := map[string]bool{}
		for _, link := range w.allLinks() {
			own[discover.LocalName(link)] = true
		}
		for _, link := range first.allLinks() {
			delete(own, discover.LocalName(link))
		}
		delete(own, discover.LocalName(w.url))
		return len(own)
	}
	before, after := count(stable), count(canary)
	if before < manyOwnLinks || after > fewOwnLinks {
		return nil
	}
	return &loss{symptom: classify.Empty.String(), what: "has lost its content and " + report.Plural(before-after, "link")}
}
