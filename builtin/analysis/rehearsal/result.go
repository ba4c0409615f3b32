package rehearsal

import (
	"cmp"
	"context"
	"fmt"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/report"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// A summary turns a finished run into its reply and its report.
type summary struct {
	*run
	coverage report.Coverage
}

func (s *summary) result(ctx context.Context, reply *pluginv1.EvaluateReply) *report.Result {
	result := &report.Result{
		Reply: reply, BrowserFailed: s.explorer.Err != nil, LoginProblem: s.login.problem, LoadProblem: s.loadProblem(),
		Working: s.ledger.working(), OtherSite: s.otherSite(), BasePath: s.findings.basePath, Protected: s.protectedVariants(),
		Site: report.Site{
			Coverage: s.coverage, DeadLinks: s.findings.dead, Changed: s.findings.changes.List(),
			DeadAnchors: s.findings.anchors.dead, ChangedFiles: s.findings.files.changed,
		},
	}
	for _, n := range s.ledger.allNotes() {
		result.Notes = append(result.Notes, n.text)
		if n.page != "" {
			entry := report.PageNote{Page: n.page, Note: n.text, Urgent: n.rank == urgent, Logged: n.isConsoleError()}
			result.PageNotes = append(result.PageNotes, entry)
		}
	}
	for _, p := range s.ledger.pages {
		s.list(result, p)
	}
	for _, gap := range s.coverage.Skipped {
		result.Causes = append(result.Causes, fmt.Sprintf("%d: %s", gap.Count, gap.Cause))
		result.NotCompared = append(result.NotCompared, gap.Examples...)
	}
	result.NotCompared = distinct(result.NotCompared)
	differing := s.ledger.pagesWhere(isDifferent)
	result.Accept = s.entries(differing)
	result.LostContent = len(differing) > 0 && differing[0].loss.LostContent
	s.addPictures(ctx, result)
	reply.Evidence = result.Evidence()
	return result
}

// loadProblem does not affect the reply, because a rollout still judges the version by its traffic.
func (s *summary) loadProblem() string {
	pages := s.ledger.pagesWhere(func(p *page) bool { return p.cause == notLoaded && !p.failsOnStable })
	if len(pages) == 0 || len(s.ledger.working()) > 0 {
		return ""
	}
	return fmt.Sprintf("no page was compared, because %s %s; %s", s.ledger.nameOf(pages[0]), notLoaded, remedies[notLoaded].in(s.options))
}

// list adds a page to the lists that it belongs in.
func (s *summary) list(result *report.Result, p *page) {
	name := s.ledger.nameOf(p)
	switch {
	case p.outcome == differs:
		d := report.Difference{Page: name, Symptom: p.loss.Symptom, Reason: s.ledger.describe(p), Kind: report.Broken}
		if d.Symptom == classify.NotFound.String() && p.IsLinked() && !p.isLinkedOn(discover.Canary) {
			d.Kind = report.Removed
		}
		result.Differences = append(result.Differences, d)
	case p.outcome == removed:
		result.Removed = append(result.Removed, report.Removal{Page: name, Reason: p.absence})
	case p.isAdded:
		result.Added = append(result.Added, name)
	case p.matched && p.failsOnStable:
		result.Fixed = append(result.Fixed, name)
	case p.outcome == works && p.accepted:
		result.Accepted = append(result.Accepted, name)
	case s.ledger.isUntested(p) && p.isPublic() && !p.Crawled:
		result.NotCompared = append(result.NotCompared, name)
	}
	if p.outcome == works && p.Crawled {
		result.Crawled = append(result.Crawled, name)
	}
}

func (s *summary) addPictures(ctx context.Context, result *report.Result) {
	if s.options.Pictures == 0 || len(s.ledger.pages) == 0 {
		return
	}
	left := s.options.Pictures
	take := func(p *page, place report.Place) (pictures report.Pictures) {
		if left > 0 {
			pictures = s.pictures(ctx, p, place)
		}
		if pictures.Stable != nil || pictures.Canary != nil {
			left--
		}
		return pictures
	}
	for i, p := range s.ledger.pagesWhere(isDifferent) {
		result.Differences[i].Pictures = take(p, report.Place{})
	}
	if !s.options.BothVersions {
		return
	}
	left = s.options.Pictures
	byName := map[string]*page{}
	for _, p := range s.ledger.pages {
		byName[s.ledger.nameOf(p)] = p
	}
	for i, change := range result.Changed {
		result.Changed[i].Pictures = take(byName[change.Pages[0]], change.Place)
	}
	result.FirstPage = s.pictures(ctx, s.ledger.firstPage(), report.Place{})
}

// pictures opens a page of both variants once more, unless its content may be confidential.
func (s *summary) pictures(ctx context.Context, p *page, place report.Place) (pictures report.Pictures) {
	stable := p.Reference
	isData := stable != nil && stable.Succeeded() && !stable.IsHTML()
	mayShow := p.mayQuote() && !isData
	if s.explorer.Browser == nil || s.options.Pictures == 0 || !mayShow {
		return pictures
	}
	width := s.options.PictureWidth
	pictures.Stable = s.stable.Picture(ctx, s.baseline.endpoint(), p.Target, width, place.Stable)
	pictures.Canary = s.canary.Picture(ctx, cmp.Or(p.endpoint, s.canary.Endpoints[0]), p.Target, width, place.Canary)
	return pictures
}
