package rehearsal

import (
	"context"
	"fmt"

	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func (r *run) result(ctx context.Context, reply *pluginv1.EvaluateReply) *report.Result {
	result := &report.Result{
		Reply: reply, BrowserFailed: r.explorer.Err != nil, LoginProblem: r.loginProblem,
		Working: r.working(), Notes: r.notes, OtherSite: r.otherSite(), BasePath: r.basePath, Protected: r.protectedVariants(),
		Site: report.Site{Coverage: r.coverage, DeadLinks: r.dead, Changed: r.changes.List()},
	}
	for _, p := range r.pages {
		r.list(result, p)
	}
	for _, gap := range r.coverage.Skipped {
		result.Causes = append(result.Causes, fmt.Sprintf("%d: %s", gap.Count, gap.Cause))
		result.NotCompared = append(result.NotCompared, gap.Examples...)
	}
	result.NotCompared = distinct(result.NotCompared)
	result.Accept = r.entries(r.pagesWhere(isDifferent))
	r.addPictures(ctx, result)
	reply.Evidence = result.Evidence()
	return result
}

// list adds a page to the lists that it belongs in.
func (r *run) list(result *report.Result, p *page) {
	name := r.nameOf(p)
	switch {
	case p.outcome == differs:
		d := report.Difference{Page: name, Symptom: p.loss.Symptom, Reason: r.describe(p), Kind: report.Broken}
		if d.Symptom == classify.NotFound.String() && p.IsLinked() && !r.isLinkedBy(p, discover.Canary) {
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
	case r.isUntested(p) && p.isPublic() && !p.Crawled:
		result.NotCompared = append(result.NotCompared, name)
	}
	if p.outcome == works && p.Crawled {
		result.Crawled = append(result.Crawled, name)
	}
}

func (r *run) addPictures(ctx context.Context, result *report.Result) {
	if r.options.Pictures == 0 || len(r.pages) == 0 {
		return
	}
	left := r.options.Pictures
	take := func(p *page) (pictures report.Pictures) {
		if left > 0 {
			pictures = r.pictures(ctx, p)
		}
		if pictures.Stable != nil || pictures.Canary != nil {
			left--
		}
		return pictures
	}
	for i, p := range r.pagesWhere(isDifferent) {
		result.Differences[i].Pictures = take(p)
	}
	if !r.options.BothVersions {
		return
	}
	left = r.options.Pictures
	byName := map[string]*page{}
	for _, p := range r.pages {
		byName[r.nameOf(p)] = p
	}
	for i, change := range result.Changed {
		result.Changed[i].Pictures = take(byName[change.Pages[0]])
	}
	result.FirstPage = r.pictures(ctx, r.firstPage())
}
