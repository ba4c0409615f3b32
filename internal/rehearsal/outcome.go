package rehearsal

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/rules"
)

// match closes a probe whose latest attempt had no loss.
func (r *run) match(ctx context.Context, t *probe, canary *fetch.View) {
	p := t.page
	r.flaky = r.flaky || t.loss != nil
	switch {
	case p.Crawled:
		r.settle(ctx, p, canary)
		r.close(t)
		return
	case !p.Reference.Succeeded():
		r.skip(t, causeOf(p.Reference))
		return
	case !canary.Succeeded() && canary.Redirect != nil:
		r.skip(t, notFollowed)
		return
	case !canary.Succeeded():
		r.skip(t, acceptedChange)
		return
	}
	r.recordWorking(ctx, p, canary)
	if len(r.accepted) > 0 && p.explanation == "" && rules.FirstLoss(p.Reference, canary, func(string) bool { return false }) != nil {
		p.accepted = true
	}
	r.close(t)
	if canary.IsRendered() {
		p.approved = canary
	}
	if p.isPublic() && !p.LoggedIn {
		r.noteLimits(p, canary)
		r.noteRendering(p, canary)
	}
}

// noteLimits records what of a matching page was not tested.
func (r *run) noteLimits(p *page, canary *fetch.View) {
	request := r.describeRequest(p, r.canary)
	if canary.Loaded.Incomplete || canary.Loaded.RateLimited {
		r.note("%s has assets that were not loaded, because of a limit", request)
	}
	if broken := canary.Loaded.Broken; len(broken) > 0 {
		r.note("the asset %.120s %s; that is accepted, or %s serves none like it either", broken[0].Path, broken[0].Problem, r.stable.Name)
	}
}

// skip closes a probe without a comparison. The result of another endpoint remains valid.
func (r *run) skip(t *probe, why cause) {
	p := t.page
	if p.matched {
		p.uneven = true
		r.note("GET %s was not compared on %s: %s", r.nameOf(p), t.endpoint, why)
	} else {
		p.outcome, p.cause = untested, why
	}
	r.close(t)
}

// fail closes a probe whose loss remains.
func (r *run) fail(t *probe, result outcome, why cause) {
	p := t.page
	p.outcome, p.cause, p.loss = result, why, t.loss
	if p.matched && len(r.canary.Endpoints) > 1 {
		p.endpoint = t.endpoint
	}
	if result == differs {
		r.differences++
	} else if p.Crawled {
		r.note("%s %s, which could not be confirmed", r.describeRequest(p, r.canary), t.loss.What)
	}
	r.close(t)
}

func (r *run) close(t *probe) {
	r.open = slices.DeleteFunc(r.open, func(other *probe) bool { return other == t })
}
