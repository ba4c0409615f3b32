package rehearsal

import (
	"cmp"
	"context"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/markup"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// maxAskedStable limits the pages that a rollout's crawl looks up on stable for each suspicion.
const maxAskedStable = 20

// A suspicion is a reason to compare a page, although that costs stable a request.
type suspicion int

const (
	noSuspicion suspicion = iota
	serverError
	notFound
	rejected
	damaged // it is cut off, or its script fails
	blank
	lacksFile
	unusual // it is much shorter than others of its kind, or shows an error message
)

// A screening selects the crawled pages that a rollout compares. Stable serves visitors, so it gets
// requests only for those that look faulty on the canary.
type screening struct {
	*scope
	ledger   *ledger
	comparer *comparer

	served  map[string]*page // the first page of each kind that the canary has served, and of any as ""
	lengths map[string]int   // of their texts
	asked   map[suspicion]int
}

func newScreening(c *comparer) *screening {
	return &screening{scope: c.scope, ledger: c.ledger, comparer: c, served: map[string]*page{}, lengths: map[string]int{}, asked: map[suspicion]int{}}
}

// learn records a public page that works.
func (s *screening) learn(p *page, canary *fetch.View) {
	if kind := discover.Kind(p.URL); s.served[kind] == nil {
		s.served[kind], s.lengths[kind] = p, canary.Text.Length
	}
	s.served[""] = cmp.Or(s.served[""], p)
}

// mayAskStable counts a suspect, unless there have been too many like it.
func (s *screening) mayAskStable(why suspicion) bool {
	s.asked[why]++
	return why != noSuspicion && s.asked[why] <= maxAskedStable
}

func (s *screening) suspicionOf(p *page, canary *fetch.View) suspicion {
	isHarmlessRedirect := canary.Redirect != nil && (canary.RedirectKind() == classify.WithinSite || rules.HasMovedAway(canary))
	switch {
	case canary.Transient():
		return serverError
	case isDead(canary):
		return notFound
	case canary.Excused && !canary.Succeeded(), isHarmlessRedirect:
		return noSuspicion
	case !canary.Succeeded(), canary.RequiresLogin():
		return rejected
	}
	lacksScript, lacksOther := s.missingFiles(canary)
	isBlank := canary.IsHTML() && (canary.IsEmpty() || !canary.HasBody)
	throws := canary.IsRendered() && unknownException(s.stable, canary) != ""
	usual := s.lengths[discover.Kind(p.URL)]
	isShort := canary.IsHTML() && usual >= markup.MinText && 4*canary.Text.Length < usual
	switch {
	case lacksScript, throws, s.ledger.seemsCut(canary):
		return damaged
	case isBlank:
		return blank
	case lacksOther:
		return lacksFile
	case isShort, canary.StrayText, len(canary.ErrorMessages()) > 0:
		return unusual
	}
	return noSuspicion
}

// missingFiles leaves out those that were no difference on another page, or that another server provides.
func (s *screening) missingFiles(canary *fetch.View) (script, other bool) {
	site := s.comparer.knowledge
	for _, f := range canary.BrokenFiles() {
		if !site.Tolerates(f.Path) && !site.IsServedElsewhere(f.Path) {
			script, other = script || f.IsScript(), other || !f.IsScript()
		}
	}
	return script, other
}

// crawlCausedLoss reports whether the canary now also fails a similar page that it has served. It
// gets many more requests than stable, so it alone may have reached a quota.
func (s *screening) crawlCausedLoss(ctx context.Context, p *page, endpoint string) bool {
	control := cmp.Or(s.served[discover.Kind(p.URL)], s.served[""])
	return control != nil && control != p && !s.canary.View(ctx, endpoint, control.Target).Succeeded()
}

// seemsCut requires a site whose pages are expected to have their final end tags.
func (l *ledger) seemsCut(canary *fetch.View) bool {
	first := l.firstPage().Reference
	return first != nil && first.Complete && rules.MayBeCut(canary)
}
