package rehearsal

import (
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
)

const (
	// No page is begun after pageTime, or after reportTime if one differs. The browser doubles both.
	pageTime   = 3 * time.Minute
	reportTime = 45 * time.Second
	// maxOpen limits the undecided probes, so that there is time to decide all of them.
	maxOpen = 32
	// A sweep alternates between new probes and open ones, for up to turnTime each.
	turnTime = 4 * time.Second
)

// A confirmation repeats the comparison of pages, one at a time, until each has an outcome. It is the
// only way for a page to differ, apart from a lost session.
type confirmation struct {
	*scope
	ledger    *ledger
	baseline  *baseline
	siteMap   *siteMap
	comparer  *comparer
	explainer *explainer
	screening *screening
	browsing  *browsing
	findings  *findings

	open []*probe
	// No page is begun after beginUntil, or after reportUntil if one differs.
	beginUntil, reportUntil time.Time
	isFinishing             bool
	flaky                   bool  // a request has failed and then succeeded
	unreachable             error // of the canary's last endpoint
	hitQuota                bool  // the crawl has made the canary fail pages that it served
}

// mayPass reports whether nothing so far prevents a pass.
func (c *confirmation) mayPass() bool {
	return c.unreachable == nil && !c.ledger.hasDifference() && !slices.ContainsFunc(c.ledger.pages, isUnconfirmed)
}

// compareMore adds pages to the run, and decides them.
func (c *confirmation) compareMore(ctx context.Context, pages ...*page) {
	probes := c.probesFor(pages)
	c.ledger.pages = append(c.ledger.pages, pages...)
	c.sweep(ctx, probes)
}

// probesFor assigns each page to one endpoint of the canary.
func (c *confirmation) probesFor(pages []*page) (probes []*probe) {
	for i, p := range pages {
		probes = append(probes, &probe{page: p, endpoint: c.canary.Endpoints[(len(c.ledger.pages)+i)%len(c.canary.Endpoints)]})
	}
	return probes
}

// sweep decides probes, and returns how many it did not begin.
func (c *confirmation) sweep(ctx context.Context, waiting []*probe) (left int) {
	canBegin := func() bool {
		hasTime := time.Now().Before(c.beginUntil) && ctx.Err() == nil
		return hasTime && len(waiting) > 0 && len(c.open) < maxOpen
	}
	for ctx.Err() == nil && c.unreachable == nil {
		for turn := time.Now(); canBegin() && time.Since(turn) < turnTime; waiting = waiting[1:] {
			c.open = append(c.open, waiting[0])
			c.attempt(ctx, waiting[0])
		}
		c.retry(ctx)
		if len(waiting) == 0 && c.mayLeaveOpen() {
			return 0
		}
		more := canBegin()
		if c.isFinished(more) {
			break
		}
		if !more {
			fetch.SleepUntil(ctx, slices.MinFunc(c.open, func(a, b *probe) int { return a.due.Compare(b.due) }).due)
		}
	}
	c.closeProbes(waiting)
	return len(waiting)
}

// mayLeaveOpen reports whether the open probes can wait for a later sweep. Local versions are
// crawled meanwhile, so that every broken page is shown early.
func (c *confirmation) mayLeaveOpen() bool {
	isUrgent := func(t *probe) bool { return !t.page.IsLinked() || t.loss == nil }
	hasRoom := len(c.open) < maxOpen/2 && !c.isFinishing
	return c.options.Unpaced && hasRoom && !slices.ContainsFunc(c.open, isUrgent)
}

// finish decides the probes that earlier sweeps have left open.
func (c *confirmation) finish(ctx context.Context) {
	c.isFinishing = true
	c.sweep(ctx, nil)
}

func (c *confirmation) isOpen(p *page) bool {
	return slices.ContainsFunc(c.open, func(t *probe) bool { return t.page == p })
}

// reopenMoved probes the pages again that the comparer no longer takes for moved ones.
func (c *confirmation) reopenMoved() {
	for _, t := range c.probesFor(c.comparer.reopened) {
		if p := t.page; !c.isOpen(p) && p.loss == nil && p.cause != notAPage {
			p.reopen()
			c.open = append(c.open, t)
		}
	}
	c.comparer.reopened = nil
}

// retry prefers the oldest probes, so that some are decided however slow the pages are.
func (c *confirmation) retry(ctx context.Context) {
	c.reopenMoved()
	defer c.reopenMoved()
	turn := time.Now()
	for _, t := range slices.Clone(c.open) {
		// Once a page differs, the browser's time goes to the probes that are not yet certain.
		if t.page.InBrowser && t.streak >= minAttempts && c.ledger.hasDifference() {
			c.confirm(t)
			continue
		}
		if time.Since(turn) < turnTime && !time.Now().Before(t.due) {
			c.attempt(ctx, t)
		}
	}
}

// isFinished continues briefly after the first difference, so that the user can accept all pages
// of an intended change with one command.
func (c *confirmation) isFinished(canBegin bool) bool {
	if !c.ledger.hasDifference() {
		return !canBegin && len(c.open) == 0
	}
	isNew := func(t *probe) bool { return t.loss != nil && t.streak < minAttempts }
	return !time.Now().Before(c.reportUntil) || !canBegin && !slices.ContainsFunc(c.open, isNew)
}

// closeProbes settles the pages that a sweep leaves undecided.
func (c *confirmation) closeProbes(waiting []*probe) {
	for _, t := range slices.Clone(c.open) {
		switch {
		case t.loss == nil:
			c.skip(t, endedEarly)
		case t.streak >= minAttempts && c.ledger.hasDifference():
			c.confirm(t)
		default:
			c.leaveUnconfirmed(t)
		}
	}
	for _, t := range waiting {
		if t.page.outcome == untested && !t.page.matched && !c.mayPass() {
			c.ledger.settle(t.page, observation{obstacle: endedEarly})
		}
	}
}

// close ends a probe with what it has observed.
func (c *confirmation) close(t *probe, o observation) {
	o.endpoint = t.endpoint
	c.ledger.settle(t.page, o)
	c.drop(t)
}

func (c *confirmation) drop(t *probe) {
	c.open = slices.DeleteFunc(c.open, func(other *probe) bool { return other == t })
	t.page.release()
}

// skip closes a probe without a comparison.
func (c *confirmation) skip(t *probe, why cause) { c.close(t, observation{obstacle: why}) }

// confirm closes a probe whose loss is a difference.
func (c *confirmation) confirm(t *probe) { c.close(t, observation{loss: t.loss, isConfirmed: true}) }

// leaveUnconfirmed closes a probe whose loss could be neither proved nor explained.
func (c *confirmation) leaveUnconfirmed(t *probe) {
	if t.page.Crawled {
		c.ledger.notePage(t.page, ordinary, t.loss.What+", which could not be confirmed")
	}
	c.close(t, observation{loss: t.loss, obstacle: unconfirmed})
}

// match records an attempt that had no loss.
func (c *confirmation) match(ctx context.Context, t *probe, canary *fetch.View) {
	c.flaky = c.flaky || t.loss != nil
	c.findings.recordComparison(ctx, t.page, observation{canary: canary, endpoint: t.endpoint})
}
