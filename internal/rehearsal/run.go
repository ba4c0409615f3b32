package rehearsal

import (
	"context"
	"fmt"
	"net/url"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/rehearsal/discover"
	"github.com/dodona-project/dodona/internal/rehearsal/fetch"
	"github.com/dodona-project/dodona/internal/rehearsal/report"
)

const (
	// The first pagesPerEndpoint pages are requested from each of the first maxEndpoints endpoints.
	maxEndpoints     = 8
	pagesPerEndpoint = 50
	// No page is begun after pageTime, or after reportTime if one differs. The browser doubles both.
	pageTime   = 3 * time.Minute
	reportTime = 45 * time.Second
	// maxOpen limits the undecided probes, so that there is time to decide all of them.
	maxOpen = 32
	// A sweep alternates between new probes and open ones, for up to turnTime each.
	turnTime = 4 * time.Second

	maxKeptNotes = 500
)

// A run is one rehearsal. Apart from the crawl's requests, it compares one page at a time.
type run struct {
	stable, canary *fetch.Variant
	site           *url.URL // its first page
	pages          []*page
	accepted       []string
	warmup         time.Duration
	options        Options
	began          time.Time
	// No page is begun after beginUntil, or after reportUntil if one differs.
	beginUntil, reportUntil time.Time

	explorer         *fetch.Explorer
	crawl            crawl
	sameText         map[uint32]map[*page]uint32 // the texts on stable of the pages with one text on the canary
	baseline         baseline
	moves            moves
	invented         map[string]*catchAll // by host
	open             []*probe
	isFinishing      bool
	flaky            bool  // a request has failed and then succeeded
	unreachable      error // of the canary's last endpoint
	trendInterrupted bool  // stable became unavailable for its confirmation
	loginProblem     string
	differences      int

	taken                        map[string]bool         // the URLs that the crawl need not request
	replacements                 map[*discover.Link]bool // each explains one page with another ID
	openedKinds, staticTemplates map[string]bool         // see rememberTemplate

	basePath string
	notes    []string
	dead     []report.DeadLink
	changes  *report.Changes
	coverage report.Coverage
}

func (r *run) note(format string, args ...any) {
	if text := fmt.Sprintf(format, args...); len(r.notes) < maxKeptNotes && !slices.Contains(r.notes, text) {
		r.notes = append(r.notes, text)
	}
}

func (r *run) pagesWhere(matches func(*page) bool) []*page {
	return slices.DeleteFunc(slices.Clone(r.pages), func(p *page) bool { return !matches(p) })
}

func isDifferent(p *page) bool { return p.outcome == differs }

func isUnconfirmed(p *page) bool { return p.cause == unconfirmed && !p.Crawled }

func (r *run) hasDifference() bool { return r.differences > 0 }

// firstPage requires that some page is not excluded.
func (r *run) firstPage() *page {
	return r.pages[slices.IndexFunc(r.pages, func(p *page) bool { return p.First })]
}

// isUnpaced reports whether requests need no pauses at the moment.
func (r *run) isUnpaced() bool {
	return r.options.Unpaced && !r.stable.Pacer.IsThrottled() && !r.canary.Pacer.IsThrottled()
}

// mayPass reports whether nothing so far prevents a pass.
func (r *run) mayPass() bool {
	return r.unreachable == nil && !r.hasDifference() && !slices.ContainsFunc(r.pages, isUnconfirmed)
}

// comparePages gives every page its outcome. The first sweep requests each page from one endpoint
// of the canary, and each further sweep from the next.
func (r *run) comparePages(ctx context.Context) {
	endpoints := slices.Clone(r.canary.Endpoints)
	for shift := range endpoints {
		var probes []*probe
		for i, p := range r.pages {
			onEveryEndpoint := p.matched && !p.LoggedIn && i < pagesPerEndpoint
			if shift == 0 || onEveryEndpoint {
				probes = append(probes, &probe{page: p, endpoint: endpoints[(i+shift)%len(endpoints)]})
			}
		}
		left := r.sweep(ctx, probes)
		if shift == 0 {
			r.explore(ctx)
		}
		if !r.mayPass() {
			return
		}
		if shift > 0 && left > 0 {
			r.note("there was no time to request each page from every endpoint")
		}
	}
	if len(endpoints) > 1 && len(r.pages) > pagesPerEndpoint {
		r.note("only the first %d pages were requested from every endpoint", pagesPerEndpoint)
	}
}

// scaled returns a time limit for this run's kind of page.
func (r *run) scaled(limit time.Duration) time.Duration {
	if r.explorer.Browser != nil {
		return 2 * limit
	}
	return limit
}

// sweep decides probes, and returns how many it did not begin.
func (r *run) sweep(ctx context.Context, waiting []*probe) (left int) {
	canBegin := func() bool {
		hasTime := time.Now().Before(r.beginUntil) && ctx.Err() == nil
		return hasTime && len(waiting) > 0 && len(r.open) < maxOpen
	}
	for ctx.Err() == nil && r.unreachable == nil {
		for turn := time.Now(); canBegin() && time.Since(turn) < turnTime; waiting = waiting[1:] {
			r.open = append(r.open, waiting[0])
			r.attempt(ctx, waiting[0])
		}
		r.retry(ctx)
		if len(waiting) == 0 && r.mayLeaveOpen() {
			return 0
		}
		more := canBegin()
		if r.isFinished(more) {
			break
		}
		if !more {
			fetch.SleepUntil(ctx, slices.MinFunc(r.open, func(a, b *probe) int { return a.due.Compare(b.due) }).due)
		}
	}
	r.closeProbes(waiting)
	return len(waiting)
}

// mayLeaveOpen reports whether the open probes can wait for a later sweep. Local versions are
// crawled meanwhile, so that every broken page is shown early.
func (r *run) mayLeaveOpen() bool {
	isUrgent := func(t *probe) bool { return !t.page.IsLinked() || t.loss == nil }
	hasRoom := len(r.open) < maxOpen/2 && !r.isFinishing
	return r.options.Unpaced && hasRoom && !slices.ContainsFunc(r.open, isUrgent)
}

// finishProbes decides the probes that earlier sweeps have left open.
func (r *run) finishProbes(ctx context.Context) {
	r.isFinishing = true
	r.sweep(ctx, nil)
}

func (r *run) isOpen(p *page) bool {
	return slices.ContainsFunc(r.open, func(t *probe) bool { return t.page == p })
}

// retry prefers the oldest probes, so that some are decided however slow the pages are.
func (r *run) retry(ctx context.Context) {
	turn := time.Now()
	for _, t := range slices.Clone(r.open) {
		// Once a page differs, the browser's time goes to the probes that are not yet certain.
		if t.page.InBrowser && t.streak >= minAttempts && r.hasDifference() {
			r.fail(t, differs, "")
			continue
		}
		if time.Since(turn) < turnTime && !time.Now().Before(t.due) {
			r.attempt(ctx, t)
		}
	}
}

// isFinished continues briefly after the first difference, so that the user can accept all pages
// of an intended change with one command.
func (r *run) isFinished(canBegin bool) bool {
	if !r.hasDifference() {
		return !canBegin && len(r.open) == 0
	}
	isNew := func(t *probe) bool { return t.loss != nil && t.streak < minAttempts }
	return !time.Now().Before(r.reportUntil) || !canBegin && !slices.ContainsFunc(r.open, isNew)
}

// closeProbes gives an outcome to the pages that a sweep leaves undecided.
func (r *run) closeProbes(waiting []*probe) {
	for _, t := range slices.Clone(r.open) {
		switch {
		case t.loss == nil:
			r.skip(t, endedEarly)
		case t.streak >= minAttempts && r.hasDifference():
			r.fail(t, differs, "")
		default:
			r.fail(t, untested, unconfirmed)
		}
	}
	for _, t := range waiting {
		if !t.page.matched && !r.mayPass() {
			t.page.cause = endedEarly
		}
	}
}
