package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/fetch"
	"github.com/dodona-project/dodona/builtin/analysis/rehearsal/rules"
	"github.com/dodona-project/dodona/internal/evidence/classify"
)

// One request per page misses a canary that fails now and then, or is slow. So the pages are
// requested again from the canary, and from both variants only if that shows a trend.
const (
	seriesRequests = 100
	seriesTime     = 10 * time.Second // the total latency
	maxSeriesTime  = 2 * time.Minute
	minRequests    = 5
	// A series ends once under one request in rareFailure fails, if its requests are costly.
	rareFailure = 20

	maxPairs     = 200
	pairsTime    = 3 * time.Minute
	pairInterval = 250 * time.Millisecond
	latencyPairs = 15

	// Pairs begin after minFailures. In them, the canary must fail that much more often than
	// failureRatio times stable's failures plus one.
	minFailures  = 8
	failureRatio = 4
	// Pairs end early once the canary has clearLead failures more than clearRatio times stable's.
	// Variants that fail equally often get there in fewer than one of 10,000 series.
	clearLead  = 16
	clearRatio = 3

	// minSlowdown exceeds the gate's, because the host may be further from one variant.
	minSlowdown = 200 * time.Millisecond
	// slowStartTime is how long a new process may be slow.
	slowStartTime = time.Minute
)

// A series repeats the requests for pages that work, to find a trend.
type series struct {
	*scope
	ledger   *ledger
	comparer *comparer

	interrupted bool // stable became unavailable for the confirmation of a trend
}

// A tally has one variant's responses in a series.
type tally struct {
	requests  int
	busy      time.Duration
	failures  []failure
	latencies []time.Duration
	byPage    map[*page][]time.Duration // the latencies
	limited   bool                      // by status 429
}

// A failure is a response with any loss.
type failure struct {
	*rules.Loss
	page     *page
	endpoint string
	status   int
}

// findTrend returns a loss of the whole service that remains after the canary has had time to start.
func (s *series) findTrend(ctx context.Context) *rules.Loss {
	pages := s.ledger.pagesWhere(func(p *page) bool { return p.matched && !p.uneven && s.mayRepeat(p) })
	if len(pages) == 0 {
		return nil
	}
	pages = cheapest(pages)
	alone := tally{byPage: map[*page][]time.Duration{}}
	for ctx.Err() == nil && !alone.suffices(s.canary.Pacer.IsThrottled()) {
		s.extend(ctx, &alone, s.canary, s.nextPage(pages, alone.requests))
	}
	s.stable.Pacer.Interval = pairInterval
	switch failed := len(alone.failures); {
	case failed >= minFailures, alone.limited && failed >= minAttempts:
		if trend := s.compareFailures(ctx, pages); trend != nil {
			return trend
		}
	case failed > 0:
		s.ledger.note("%s %s, too few to compare", s.canary.Name, s.describeFailures(alone))
	case alone.limited:
		s.ledger.note("a rate limit ended the repeated requests after %d", alone.requests)
	}
	if trend := s.compareLatency(ctx, pages, alone.latencies); trend != nil {
		return trend
	}
	// The median of all pages hides one slow route of an API.
	for _, p := range pages {
		if !p.LoggedIn {
			continue
		}
		if trend := s.compareLatency(ctx, []*page{p}, alone.byPage[p]); trend != nil {
			trend.What += " for GET " + s.ledger.nameOf(p)
			return trend
		}
	}
	return nil
}

// mayRepeat allows only pages that the user listed or visitors use, because a link may have an effect.
func (s *series) mayRepeat(p *page) bool {
	return !p.IsLinked() && !s.stable.UsesForm(p.Target) && p.Reference != nil
}

// cheapest leaves out the pages that would use up the time of a series, and load the application.
func cheapest(pages []*page) []*page {
	fastest := slices.MinFunc(pages, func(a, b *page) int { return cmp.Compare(a.Reference.Latency, b.Reference.Latency) })
	limit := max(2*fastest.Reference.Latency, seriesTime/seriesRequests)
	return slices.DeleteFunc(pages, func(p *page) bool { return p.Reference.Latency > limit })
}

// nextPage moves on once every endpoint of the canary has had a page.
func (s *series) nextPage(pages []*page, requests int) *page {
	return pages[requests/len(s.canary.Endpoints)%len(pages)]
}

// suffices reports whether the canary's own series can end. Failures extend its time.
func (t *tally) suffices(throttled bool) bool {
	failed := len(t.failures)
	if t.limited || t.requests >= seriesRequests || failed >= minFailures {
		return true
	}
	isSlow := t.busy > seriesTime && t.requests >= minRequests
	isCostly := isSlow || throttled && t.requests >= 2*rareFailure
	return isCostly && t.requests >= rareFailure*failed || t.busy > maxSeriesTime
}

// extend requests a page from a variant's next endpoint, and reports whether it saw the page.
func (s *series) extend(ctx context.Context, t *tally, v *fetch.Variant, p *page) bool {
	w := v.View(ctx, v.Endpoints[t.requests%len(v.Endpoints)], p.Target)
	t.requests++
	t.busy += w.Latency
	switch found := s.comparer.quickLoss(p, w); {
	case w.Unreachable():
		s.ledger.note("the endpoint %s could not be reached for some repeated requests", w.Endpoint)
		return false
	case w.Status == http.StatusTooManyRequests:
		t.limited = true
		return false
	case found != nil && !p.isApproved(w):
		t.failures = append(t.failures, failure{found, p, w.Endpoint, w.Status})
	case w.Succeeded():
		t.latencies = append(t.latencies, w.Latency)
		if t.byPage != nil {
			t.byPage[p] = append(t.byPage[p], w.Latency)
		}
	}
	return true
}

// pairs alternates between the variants until done, or until it reaches its limits. It skips the
// canary when stable had no chance to fail.
func (s *series) pairs(ctx context.Context, pages []*page, done func(stable, canary tally) bool) (stable, canary tally) {
	skipped := 0 // in a row
	for began := time.Now(); ctx.Err() == nil && time.Since(began) < pairsTime; {
		p := s.nextPage(pages, canary.requests)
		if !s.extend(ctx, &stable, s.stable, p) {
			skipped++
			if skipped > flakyAttempts {
				s.interrupted = true
				break
			}
			continue
		}
		skipped = 0
		s.extend(ctx, &canary, s.canary, p)
		if canary.requests == maxPairs || done(stable, canary) {
			break
		}
	}
	return stable, canary
}

// failuresLike counts the failures whose symptom another tally has too.
func (t *tally) failuresLike(other tally) (n int) {
	for _, f := range t.failures {
		if slices.ContainsFunc(other.failures, func(o failure) bool { return o.Symptom == f.Symptom }) {
			n++
		}
	}
	return n
}

// onlyReturns reports whether every request has failed with one status.
func (t *tally) onlyReturns(status int) bool {
	return len(t.failures) == t.requests && !slices.ContainsFunc(t.failures, func(f failure) bool { return f.status != status })
}

func failsClearlyMore(stable, canary tally) bool {
	return len(canary.failures) >= clearLead+clearRatio*stable.failuresLike(canary)
}

// failuresAreDecided reports whether further pairs are unlikely to change the result.
func failuresAreDecided(stable, canary tally) bool {
	failed, alike := len(canary.failures), stable.failuresLike(canary)
	recovered := canary.requests >= rareFailure*(failed+2)
	bothFail := alike >= minFailures && failed < 2*alike
	// If the canary has used up a quota, stable must get the chance to do so too.
	mayBeQuota := canary.onlyReturns(http.StatusServiceUnavailable)
	if mayBeQuota {
		return alike >= minFailures
	}
	return recovered || bothFail || failsClearlyMore(stable, canary)
}

func (s *series) compareFailures(ctx context.Context, pages []*page) *rules.Loss {
	fetch.SleepUntil(ctx, s.began.Add(max(coldStartTime, s.warmup)))
	stable, canary := s.pairs(ctx, pages, failuresAreDecided)
	failed, alike := len(canary.failures), stable.failuresLike(canary)
	failsMore := failsClearlyMore(stable, canary) || failed >= minFailures+failureRatio*(alike+1)
	sharedQuota := canary.onlyReturns(http.StatusServiceUnavailable) && alike >= minFailures
	switch {
	case canary.onlyReturns(http.StatusForbidden), sharedQuota:
		s.ledger.note("a quota ended the repeated requests")
	case failsMore:
		return &rules.Loss{Symptom: canary.typicalFailure().Symptom, What: s.describeFailures(canary), Stable: fmt.Sprintf("fails %d", alike)}
	case failed > 0:
		s.ledger.note("%s %s, and %s fails %d", s.canary.Name, s.describeFailures(canary), s.stable.Name, alike)
	}
	return nil
}

// typicalFailure returns one with the most frequent symptom.
func (t *tally) typicalFailure() failure {
	counts := map[string]int{}
	for _, f := range t.failures {
		counts[f.Symptom]++
	}
	return slices.MaxFunc(t.failures, func(a, b failure) int { return cmp.Compare(counts[a.Symptom], counts[b.Symptom]) })
}

func (s *series) describeFailures(canary tally) string {
	typical := canary.typicalFailure()
	example := fmt.Sprintf("GET %s %s", s.ledger.nameOf(typical.page), typical.What)
	elsewhere := slices.ContainsFunc(canary.failures, func(f failure) bool { return f.endpoint != typical.endpoint })
	if len(s.canary.Endpoints) > 1 && !elsewhere {
		example += "; the endpoint is " + typical.endpoint
	}
	return fmt.Sprintf("fails %d of %d requests (%s)", len(canary.failures), canary.requests, example)
}

// compareLatency measures stable again only if the canary seems slower than its first responses.
func (s *series) compareLatency(ctx context.Context, pages []*page, latencies []time.Duration) *rules.Loss {
	if len(latencies) < minRequests || classify.Covers(s.accepted, classify.Slow.String()) {
		return nil
	}
	var first []time.Duration
	for _, p := range pages {
		first = append(first, p.Reference.Latency)
	}
	if median(latencies)-median(first) < minSlowdown/2 || s.slowdown(ctx, pages) == nil {
		return nil
	}
	fetch.SleepUntil(ctx, s.began.Add(max(slowStartTime, s.warmup)))
	return s.slowdown(ctx, pages)
}

func (s *series) slowdown(ctx context.Context, pages []*page) *rules.Loss {
	stable, canary := s.pairs(ctx, pages, func(stable, canary tally) bool {
		measured := min(len(stable.latencies), len(canary.latencies))
		return measured >= latencyPairs || measured >= minRequests && canary.busy > seriesTime
	})
	if min(len(stable.latencies), len(canary.latencies)) < minRequests {
		s.ledger.note("too few requests succeeded to compare latency")
		return nil
	}
	before, after := median(stable.latencies), median(canary.latencies)
	if !classify.IsSlow(after, before) || after-before < minSlowdown {
		return nil
	}
	return &rules.Loss{Symptom: classify.Slow.String(), What: fmt.Sprintf("takes a median of %s", after), Stable: fmt.Sprintf("takes %s", before)}
}

func median(values []time.Duration) time.Duration {
	middle := slices.Sorted(slices.Values(values))[len(values)/2]
	return max(middle.Round(time.Millisecond), time.Millisecond) // 0 would mean that it is unknown
}
