package rehearsal

import (
	"context"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
)

// maxDeadFiles limits the report's files that never worked.
const maxDeadFiles = 500

// findings has what a run reports besides its differences. None of it fails a version.
type findings struct {
	*scope
	ledger    *ledger
	siteMap   *siteMap
	comparer  *comparer
	browsing  *browsing
	screening *screening

	changes  *report.Changes
	anchors  *anchorCheck
	files    *fileCheck
	dead     []report.DeadLink
	basePath string
}

func newFindings(c *comparer, m *siteMap, b *browsing, s *screening) *findings {
	return &findings{
		scope: c.scope, ledger: c.ledger, siteMap: m, comparer: c, browsing: b, screening: s,
		changes: report.NewChanges(), anchors: newAnchorCheck(m.frontier), files: &fileCheck{scope: c.scope, seen: map[string]bool{}},
	}
}

// recordComparison settles a page that is no difference, and records what its comparison has shown.
func (f *findings) recordComparison(ctx context.Context, p *page, o observation) {
	stable, canary := p.Reference, o.canary
	isRepeat := p.matched && !p.Crawled // on another endpoint
	matched := f.ledger.settle(p, o)
	isNew := stable != nil && stable.Symptom == classify.NotFound
	fails := canary != nil && canary.Transient()
	lacksFile := canary != nil && len(canary.BrokenFiles()) > 0
	isFaultyAddition := isNew && (fails || lacksFile)
	isUnlinked := p.Crawled && !p.isLinkedOn(discover.Canary)
	p.awaitsLink = isUnlinked && (o.loss != nil || isFaultyAddition)
	if isNew && fails && p.link.IsNew() {
		f.ledger.notePage(p, ordinary, canary.Describe())
	}
	if !matched {
		return
	}
	if stable != nil && stable.Succeeded() {
		f.noteCompared(p, canary)
	}
	if !isRepeat {
		p.isAdded = isNew
		f.recordFirstMatch(ctx, p, canary)
	}
	if canary.IsRendered() {
		p.approved = canary
	}
	if p.isPublic() && !p.LoggedIn {
		f.noteLimits(p, canary)
		f.noteRendering(p, canary)
	}
	f.learn(p, canary)
}

// noteCompared applies to a page that works on both variants.
func (f *findings) noteCompared(p *page, canary *fetch.View) {
	f.comparer.fields.noteFields(p, canary)
	if len(f.accepted) > 0 && p.explanation == "" {
		strict := f.comparer.pairOf(p, canary)
		strict.Accepts = nil
		p.accepted = p.accepted || rules.Compare(strict) != nil
	}
	message := rules.NewErrorMessage(p.Reference, canary)
	if message != "" && !f.isAccepted(p, comparison.NewException) {
		f.ledger.notePage(p, urgent, f.hideCredentials(rules.DescribeError(message, p.mayQuote())))
	}
	logged := rules.NewConsoleError(f.comparer.pairOf(p, canary))
	if logged != "" && !f.isAccepted(p, comparison.NewException) {
		f.noteConsoleError(p, canary, logged)
	}
}

// noteConsoleError names the first page that logs an error, and quotes only a public one.
func (f *findings) noteConsoleError(p *page, canary *fetch.View, text string) {
	what := "logs "
	if slices.Contains(canary.Shown.CaughtExceptions, text) {
		what = "throws "
	}
	what += f.hideCredentials(rules.Printable(text))
	if !p.mayQuote() {
		what = "logs an error"
	}
	f.ledger.noteOnce(p, what+rehearse.ConsoleMark)
}

func (f *findings) recordFirstMatch(ctx context.Context, p *page, canary *fetch.View) {
	stable := p.Reference
	workedBefore := stable != nil && stable.Succeeded()
	if workedBefore && !stable.IsCopy && !stable.IsShortened {
		f.recordChange(ctx, p, canary)
	}
	if p.mayQuote() && f.options.BothVersions {
		f.files.add(f.ledger.nameOf(p), canary)
	}
	if !f.explorer.Explores {
		return
	}
	if p.First {
		f.basePath = basePathOf(canary)
	}
	if !p.mayQuote() {
		return
	}
	if p.cause == withheld {
		f.ledger.noteOnce(p, "requires "+canary.Shown.Lacks+", which is not sent")
	}
	if p.isAdded || p.failsOnStable {
		f.noteNewPage(p, canary)
	}
	if stable != nil {
		f.recordDeadFiles(p, canary)
		f.anchors.add(p, f.ledger.nameOf(p), canary)
	}
}

// learn passes on what a working page shows about the others.
func (f *findings) learn(p *page, canary *fetch.View) {
	if !f.explorer.Explores || p.LoggedIn {
		return
	}
	f.comparer.knowledge.LearnFiles(canary, p.Reference != nil && p.Reference.Succeeded())
	if canary.IsRendered() && f.isAccepted(p, comparison.NewException) {
		f.comparer.knowledge.AcceptExceptions(canary.Shown)
	}
	f.screening.learn(p, canary)
	f.browsing.learn(p, canary)
}

// noteNewPage reports the faults of an added or fixed page that are no proof without an old version.
func (f *findings) noteNewPage(p *page, canary *fetch.View) {
	site := f.comparer.knowledge
	for _, file := range canary.BrokenFiles() {
		if file.IsScript() && !site.Tolerates(file.Path) && !site.IsServedElsewhere(file.Path) {
			f.ledger.noteOnce(p, file.Describe())
			break
		}
	}
	if f.ledger.seemsCut(canary) {
		f.ledger.notePage(p, ordinary, "seems to be cut off")
	}
	if messages := canary.ErrorMessages(); len(messages) > 0 && p.isLinkedOn(discover.Canary) {
		f.ledger.notePage(p, urgent, f.hideCredentials(rules.DescribeError(messages[0], true)))
	}
}

// recordDeadFiles lists the files that a page newly refers to, and that never worked.
func (f *findings) recordDeadFiles(p *page, canary *fetch.View) {
	for _, file := range canary.BrokenFiles() {
		isOfNewPage := file.IsScript() && !p.Reference.Succeeded()
		hasOwnNote := isOfNewPage || file.Kind.IsCode() && !p.Crawled
		mayBePage := !file.Kind.IsCode() && !file.Kind.IsImage() && classify.Status(file.Status) != classify.NotFound
		isNew := canary.Uses(file.Path) && !p.Reference.Uses(file.Path) && !f.comparer.knowledge.Tolerates(file.Path)
		isListed := slices.ContainsFunc(f.dead, func(other report.DeadLink) bool { return other.Link == file.Path })
		needsEntry := isNew && !hasOwnNote && !mayBePage
		if !needsEntry || isListed || len(f.dead) == maxDeadFiles {
			continue
		}
		dead := report.DeadLink{Page: f.ledger.nameOf(p), Link: fmt.Sprintf("%.120s", file.Path), Reason: file.Problem, Kind: file.Kind.String()}
		f.dead = append(f.dead, dead)
	}
}

// noteLimits records what of a matching page was not tested. The crawl has too many pages for that.
func (f *findings) noteLimits(p *page, canary *fetch.View) {
	if p.Crawled || p.failsOnStable {
		return
	}
	if canary.Loaded.Incomplete || canary.Loaded.RateLimited {
		f.ledger.notePage(p, ordinary, "has assets that were not loaded, because of a limit")
	}
	if broken := canary.Loaded.Broken; len(broken) > 0 {
		f.ledger.note("the asset %.120s %s; that is accepted, or %s serves none like it either", broken[0].Path, broken[0].Problem, f.stable.Name)
	}
}

// noteRendering records what the browser saw on a matching page, but is no difference.
func (f *findings) noteRendering(p *page, canary *fetch.View) {
	stable := p.Reference
	isCompared := stable != nil && stable.Succeeded()
	switch {
	case canary.Shown == nil:
		return
	case !canary.IsRendered(), isCompared && !stable.IsRendered():
		f.ledger.note("GET %s does not load in the browser, so only its markup was compared", f.ledger.nameOf(p))
		return
	case isCompared && stable.Shown.VisibleText.Length == 0 && len(stable.Shown.NotSent) > 0:
		f.ledger.note("GET %s shows no text on %s without %.120s, which is not requested", f.ledger.nameOf(p), f.stable.Name, stable.Shown.NotSent[0].Name)
	}
	if exception := unknownException(f.stable, canary); exception != "" {
		f.ledger.noteOnce(p, "throws "+exception)
	}
	for _, file := range canary.Shown.Files {
		if isCompared && rules.IsNewlyBroken(file, stable.Shown.Files, canary.Shown.Files) {
			f.ledger.noteOnce(p, file.Describe())
			break
		}
	}
}

// finish adds the findings that require all pages.
func (f *findings) finish(ctx context.Context) {
	files := f.dead
	f.dead = f.deadLinks()
	for i, file := range files[:min(len(files), maxNewLinks)] {
		files[i].Note = f.ledger.note("%s has a new %s %s, which %s, on the page %s", f.canary.Name, file.Kind, file.Link, file.Reason, file.Page)
	}
	f.dead = append(f.dead, files...)
	f.anchors.finish()
	for i, link := range f.anchors.dead[:min(len(f.anchors.dead), maxNewLinks)] {
		f.anchors.dead[i].Note = f.ledger.note("%s has a link to %s, which %s, on the page %s", f.canary.Name, link.Link, link.Reason, link.Page)
	}
	f.files.finish(ctx, f.siteMap.baseline.endpoint())
}

// deadLinks returns and notes those of the samples and of the crawl that are not differences. That
// includes the links of a page to which no link leads, because a script or a bookmark may.
func (f *findings) deadLinks() []report.DeadLink {
	dead := f.comparer.links.dead
	outcomes := map[string]outcome{}
	for _, p := range f.ledger.pages {
		name := f.ledger.nameOf(p)
		outcomes[name] = p.outcome
		hasLink := p.link != nil && p.link.Linked&discover.Canary != 0
		isDead := p.isMissing && hasLink && !f.isAccepted(p, classify.NotFound.String())
		if isDead && (p.link.IsNew() || p.outcome == removed) {
			dead = append(dead, report.DeadLink{Page: p.link.Source, Link: name, Reason: p.absence})
		}
		if isDead && p.link.IsNew() && p.outcome == untested {
			f.ledger.settle(p, observation{isDeadLink: true})
		}
	}
	seen := map[string]bool{}
	dead = slices.DeleteFunc(dead, func(link report.DeadLink) bool {
		isSettled := seen[link.Link] || outcomes[link.Link] == differs || outcomes[link.Link] == works
		seen[link.Link] = true
		return isSettled
	})
	if len(dead) >= classify.ManyRoutes {
		f.ledger.note("%s has at least %d dead links that are new, or that work on %s", f.canary.Name, len(dead), f.stable.Name)
	}
	for i, link := range dead[:min(len(dead), maxNewLinks)] {
		which := "a new link"
		if outcomes[link.Link] == removed {
			which = "a link"
		}
		dead[i].Note = f.ledger.note("%s has %s to %s, which %s, on the page %s", f.canary.Name, which, link.Link, link.Reason, link.Page)
	}
	return dead
}
