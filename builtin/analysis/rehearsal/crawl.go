package rehearsal

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/discover"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/evidence/shape"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// In a rollout, no page is begun after crawlTime. Its suspects then get confirmTime.
	crawlTime   = 2 * time.Minute
	confirmTime = 90 * time.Second
	// timePerPage extends the crawl of both versions, which is limited by stable's pace.
	timePerPage = time.Second

	// Without pauses, crawlWorkers share each batch of pages.
	crawlWorkers = 4
	crawlBatch   = 16

	// The crawl ends after maxBroken pages, or after maxBlocked in a row that it could not see.
	maxBroken  = 100
	maxBlocked = 2 * crawlBatch
)

// A crawl requests the pages that are neither listed nor representative. It compares each once, without
// the browser, and passes only the suspects to the confirmation.
type crawl struct {
	*scope
	ledger       *ledger
	baseline     *baseline
	siteMap      *siteMap
	comparer     *comparer
	screening    *screening
	browsing     *browsing
	findings     *findings
	confirmation *confirmation

	ended   cause // why the remaining pages were not requested
	blocked int
}

func newCrawl(c *confirmation) *crawl {
	ended := endedEarly
	if !c.crawls {
		ended = overLimit
	}
	return &crawl{
		scope: c.scope, ledger: c.ledger, baseline: c.baseline, siteMap: c.siteMap, comparer: c.comparer, screening: c.screening,
		browsing: c.browsing, findings: c.findings, confirmation: c, ended: ended,
	}
}

// extraTime is how much longer than a rollout's a crawl may take.
func (c *crawl) extraTime() time.Duration {
	if !c.options.BothVersions {
		return 0
	}
	return time.Duration(c.siteMap.limit)*timePerPage + c.scaled(pageTime)
}

func (c *crawl) isVariantDown() bool {
	return c.confirmation.unreachable != nil || c.baseline.lost != nil
}

// isWorthwhile is false if the crawl could not change the result of a rollout, or has no baseline.
func (c *crawl) isWorthwhile() bool {
	hasBaseline := slices.ContainsFunc(c.ledger.pages, func(p *page) bool { return p.matched || p.outcome != untested })
	isUseful := c.crawls && (c.options.BothVersions || c.confirmation.mayPass())
	isUp := c.canary.HasServed && !c.isVariantDown()
	return isUseful && hasBaseline && isUp
}

// run ends before the rehearsal's own time limit, so that it never holds a rollout.
func (c *crawl) run(ctx context.Context) {
	end, _ := ctx.Deadline()
	warmup := max(c.warmup-time.Since(c.began), 0) // no loss is confirmed before its end
	available := min(warmup+crawlTime+c.extraTime()+confirmTime, time.Until(end)-fetch.RequestTimeout)
	ctx, cancel := context.WithTimeout(ctx, available)
	defer cancel()
	c.confirmation.beginUntil = time.Now().Add(available)
	if c.options.BothVersions {
		c.takeOverUndecided()
	}
	c.siteMap.readSitemaps(ctx)
	for {
		if c.options.BothVersions {
			c.confirmation.reportUntil = c.confirmation.beginUntil
		}
		pages := append(c.survey(ctx), c.linkedAfterAll()...)
		if len(pages) == 0 {
			pages = c.selectForBrowser(ctx)
		}
		c.confirmation.reopenMoved()
		switch {
		case len(pages) > 0:
			c.confirmation.sweep(ctx, c.confirmation.probesFor(pages))
		case len(c.confirmation.open) > 0:
			c.confirmation.finish(ctx) // a page that recovers may have further links
		default:
			return
		}
	}
}

// takeOverUndecided crawls the representative pages that a difference has cut short.
func (c *crawl) takeOverUndecided() {
	before := len(c.ledger.pages)
	c.ledger.pages = slices.DeleteFunc(c.ledger.pages, func(p *page) bool { return p.IsLinked() && p.cause == endedEarly })
	c.siteMap.pages -= before - len(c.ledger.pages)
}

// linkedAfterAll returns the pages that passed because nothing linked to them, until a later page did.
func (c *crawl) linkedAfterAll() []*page {
	pages := c.ledger.pagesWhere(func(p *page) bool { return p.awaitsLink && p.isLinkedOn(discover.Canary) })
	for _, p := range pages {
		p.awaitsLink, p.isSuspect = false, true
		p.reopen()
	}
	return pages
}

// selectForBrowser runs after the survey. After a difference, the browser gets only the usual time to
// complete the list.
func (c *crawl) selectForBrowser(ctx context.Context) []*page {
	c.browsing.isSurveyed = true
	if c.explorer.Browser == nil {
		return nil
	}
	c.confirmation.reportUntil = c.began.Add(c.scaled(reportTime))
	if c.ledger.hasDifference() && time.Now().After(c.confirmation.reportUntil) {
		c.ledger.note("the browser stopped after a difference, so more pages may differ")
		return nil
	}
	if pages := c.browsing.takeWaiting(); len(pages) > 0 || c.obstacle(ctx) != "" {
		return pages
	}
	return c.browsing.selectCrawled(c.findings.changes.List())
}

// obstacle returns why the crawl cannot begin another page, or "".
func (c *crawl) obstacle(ctx context.Context) cause {
	isDecided := c.ledger.hasDifference() && !c.options.BothVersions
	switch {
	case ctx.Err() != nil, c.isPastCrawlTime(), time.Until(c.confirmation.beginUntil) < confirmTime:
		return noTime
	case isDecided, c.isVariantDown(), c.ledger.differences >= maxBroken:
		return endedEarly
	case c.blocked >= maxBlocked, c.confirmation.hitQuota:
		return rateLimited
	}
	return ""
}

// survey requests pages until it has enough suspects for a sweep, or none is left.
func (c *crawl) survey(ctx context.Context) (suspects []*page) {
	for len(suspects) < maxOpen {
		if c.ended = c.obstacle(ctx); c.ended != "" {
			break
		}
		c.ended = overLimit
		batch := c.nextBatch(ctx)
		if len(batch) == 0 {
			break
		}
		c.fetchBatch(ctx, batch, func(p *page, canary *fetch.View) {
			if c.triage(ctx, p, canary) {
				p.Reference = nil // its probe requests stable again
				suspects = append(suspects, p)
			}
			p.release()
		})
		if c.options.Progress != nil {
			c.options.Progress(len(c.ledger.pages), max(len(c.ledger.pages), len(c.siteMap.frontier.Links)))
		}
	}
	return suspects
}

// nextBatch has one page, unless requests are concurrent.
func (c *crawl) nextBatch(ctx context.Context) (batch []*page) {
	m := c.siteMap
	m.markTaken()
	size := 1
	if c.isUnpaced() {
		size = crawlBatch
	}
	for len(batch) < size && m.pages < m.limit {
		link := m.frontier.Next()
		if link == nil {
			break
		}
		if link.Taken || m.skipCause(ctx, link) != "" {
			continue
		}
		p := newPage(&fetch.Target{Page: &donav1.Page{}, URL: link.URL, Robots: m.robotsOf(ctx, c.stable, link.URL), Crawled: true})
		p.link, link.Taken = link, true
		batch = append(batch, p)
		m.pages++
	}
	c.ledger.pages = append(c.ledger.pages, batch...)
	return batch
}

// fetchBatch calls use with the canary's view of each page, in order, once all have responded. If both
// versions are crawled, it sets each page's reference.
func (c *crawl) fetchBatch(ctx context.Context, batch []*page, use func(*page, *fetch.View)) {
	views := make([]*fetch.View, len(batch))
	jobs := make(chan int, len(batch))
	for i := range batch {
		jobs <- i
	}
	close(jobs)
	var workers sync.WaitGroup
	for range min(crawlWorkers, len(batch)) {
		workers.Go(func() {
			for i := range jobs {
				if !c.isPastCrawlTime() {
					views[i] = c.fetchPage(ctx, batch[i])
				}
			}
		})
	}
	workers.Wait()
	for i, canary := range views {
		if canary != nil {
			use(batch[i], canary)
		}
	}
}

// fetchPage reads a body only once if both versions have the same.
func (c *crawl) fetchPage(ctx context.Context, p *page) *fetch.View {
	canary := c.canary.Request(ctx, c.canary.Endpoints[c.siteMap.pages%len(c.canary.Endpoints)], p.Target, nil)
	if c.options.BothVersions {
		stable := c.stable.Request(ctx, c.baseline.endpoint(), p.Target, &canary)
		p.Reference = c.stable.Summarize(p.Target, stable)
		p.Reference.IsCopy = stable.ReadsLike(&canary)
	}
	return c.canary.Summarize(p.Target, canary)
}

// triage settles a surveyed page, or reports that it requires a probe.
func (c *crawl) triage(ctx context.Context, p *page, canary *fetch.View) (needsProbe bool) {
	stable := p.Reference
	c.canary.LoadAssets(ctx, canary)
	c.siteMap.addLinks(p, canary)
	c.blocked++
	if !canary.Throttled() && !canary.Unreachable() {
		c.blocked = 0
	}
	seen := observation{canary: canary, endpoint: canary.Endpoint}
	switch {
	case ctx.Err() != nil:
		return false
	case canary.RateLimited(), canary.Unreachable():
		return true
	case stable == nil:
		why := c.screening.suspicionOf(p, canary)
		if c.screening.mayAskStable(why) {
			p.isSuspect = true
			return true
		}
		if why == damaged {
			seen = observation{obstacle: sparedStable}
		}
	case stable.Throttled(), stable.Unreachable(), c.comparer.fields.isExposed(p, stable, canary):
		return true
	case isReference(p, stable, canary):
		c.comparer.loadBaseline(ctx, p, canary)
		seen.loss = c.comparer.loss(ctx, p, canary, &shape.Shape{})
		if seen.loss != nil && !isRemoval(p, seen.loss) {
			c.ledger.announce(p, seen.loss.What)
			p.isSuspect = true
			return true
		}
	}
	isOldDeadLink := stable != nil && isDead(stable) && isDead(canary)
	if isOldDeadLink && c.options.Static { // it costs nothing
		c.siteMap.pages--
	}
	p.failsOnStable = stable != nil && isApplicationError(stable)
	c.findings.recordComparison(ctx, p, seen)
	return false
}
