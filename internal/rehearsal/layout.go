package rehearsal

import (
	"cmp"
	"maps"
	"slices"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
)

// A page has lost its content if it had manyOwnLinks, and has fewOwnLinks, such as a breadcrumb.
const (
	manyOwnLinks = 10
	fewOwnLinks  = 2
)

// lostWithinLayout finds an error message or an empty list between the site's usual menu and footer,
// whose text hides the loss. It requires other pages to tell content from layout.
func (r *run) lostWithinLayout(p *page, canary *fetch.View) *rules.Loss {
	stable := p.Reference
	before, after := stable.Text, canary.Text
	isKnown := stable.Shown == nil && !rules.MayRenderLater(stable, canary)
	if stable.IsRendered() && canary.IsRendered() {
		before, after = stable.Shown.VisibleText, canary.Shown.VisibleText
		isKnown = !canary.Shown.Password && !rules.LacksRequest(stable.Shown, canary.Shown)
	}
	changed := before.Length > 0 && after.Length > 0 && before.Hash != after.Hash
	intended := rules.HasMoved(stable, canary) || r.isAccepted(p, classify.Empty.String())
	if !isKnown || !changed || intended {
		return nil
	}
	var lostLinks *rules.Loss
	if after.Length < before.Length && !before.IsMostlyIn(after) {
		lostLinks = r.lostOwnLinks(stable, canary)
	}
	return cmp.Or(r.lostToOneText(p, before, after), lostLinks)
}

// lostToOneText finds pages that differ from each other on stable, but not on the canary.
func (r *run) lostToOneText(p *page, before, after fetch.Text) *rules.Loss {
	alike := r.sameText[after.Hash]
	// If the text on stable changes by itself, the pages may be one under several names.
	if earlier, seen := alike[p]; seen && earlier != before.Hash {
		return nil
	}
	if alike == nil {
		alike = map[*page]uint32{}
		r.sameText[after.Hash] = alike
	}
	alike[p] = before.Hash
	if len(slices.Compact(slices.Sorted(maps.Values(alike)))) < classify.ManyRoutes {
		return nil
	}
	return &rules.Loss{Symptom: classify.Empty.String(), What: "shows the same text as other pages", Stable: "has its own content"}
}

// lostOwnLinks counts the links that the site's first page does not have too.
func (r *run) lostOwnLinks(stable, canary *fetch.View) *rules.Loss {
	first := r.firstPage().Reference
	if first == nil || len(canary.AllLinks()) == 0 { // the links may have nofollow
		return nil
	}
	count := func(w *fetch.View) int {
		own := map[string]bool{}
		for _, link := range w.AllLinks() {
			own[discover.LocalName(link)] = true
		}
		for _, link := range first.AllLinks() {
			delete(own, discover.LocalName(link))
		}
		delete(own, discover.LocalName(w.URL))
		return len(own)
	}
	before, after := count(stable), count(canary)
	if before < manyOwnLinks || after > fewOwnLinks {
		return nil
	}
	return &rules.Loss{Symptom: classify.Empty.String(), What: "has lost its content and " + report.Plural(before-after, "link")}
}
