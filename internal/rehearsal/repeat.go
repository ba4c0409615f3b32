package rehearsal

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/backoff"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
)

// One request per page misses a canary that fails now and then, or is slow. So the pages are then
// requested again, in a series of up to seriesPairs that lasts up to seriesTime.
const (
	seriesPairs = 100
	seriesTime  = 10 * time.Second
	minPairs    = 5

	// The canary must fail minFailures times, and failureRatio times as often as stable.
	minFailures  = 8
	failureRatio = 4
	// minSlowdown exceeds the gate's, because the host may be further from one variant.
	minSlowdown = 200 * time.Millisecond
	// slowStartTime is how long a new process may be slow.
	slowStartTime = time.Minute
)

// A series has the outcomes of repeated requests.
type series struct {
	pairs                        int
	unavailable                  bool   // the canary returned 503
	lastFailure                  string // of the canary
	stableFailed, canaryFailed   int
	stableLatency, canaryLatency []time.Duration
}

// findTrend returns a loss of the whole service if two series in a row show it, the second after
// the canary has had time to start.
func (r *run) findTrend(ctx context.Context) *loss {
	pages := r.pagesWhere(func(p *page) bool { return p.passed })
	if len(pages) == 0 {
		return nil
	}
	pages = cheapest(pages)
	quick := r.repeat(ctx, pages, 0)
	first := r.trendOf(quick)
	if first == nil {
		return nil
	}
	patience := coldStartTime
	if first.symptom == classify.Slow.String() {
		patience = slowStartTime
	}
	_ = backoff.Sleep(ctx, max(patience, r.warmup)-time.Since(r.began)) // the caller checks ctx
	var pause time.Duration
	if quick.unavailable {
		pause = slowInterval
	}
	if second := r.trendOf(r.repeat(ctx, pages, pause)); second != nil && second.symptom == first.symptom {
		return second
	}
	return nil
}

// cheapest leaves out the pages that would use up the time of a series, and load the application.
func cheapest(pages []*page) []*page {
	fastest := slices.MinFunc(pages, func(a, b *page) int { return cmp.Compare(a.latency, b.latency) })
	limit := max(2*fastest.latency, seriesTime/seriesPairs)
	return slices.DeleteFunc(pages, func(p *page) bool { return p.latency > limit })
}

// repeat waits for pause before each pair, which does not count toward the time of the series.
func (r *run) repeat(ctx context.Context, pages []*page, pause time.Duration) (s series) {
	began := time.Now()
	for s.pairs < seriesPairs && ctx.Err() == nil {
		if s.pairs >= minPairs && time.Since(began) > seriesTime+time.Duration(s.pairs)*pause {
			break
		}
		_ = backoff.Sleep(ctx, pause) // the loop checks ctx
		stable, canary := r.pair(ctx, pages[s.pairs%len(pages)], false)
		if stable.status == http.StatusTooManyRequests || canary.status == http.StatusTooManyRequests {
			break
		}
		s.add(stable, canary)
	}
	return s
}

func (s *series) add(stable, canary *view) {
	s.pairs++
	if fails(stable) {
		s.stableFailed++
	}
	if fails(canary) {
		s.canaryFailed++
		s.unavailable = s.unavailable || canary.status == http.StatusServiceUnavailable
		_, what := failureOf(&canary.response)
		s.lastFailure = fmt.Sprintf("GET %s %s", routeOf(canary.url), what)
	}
	if stable.succeeded() && canary.succeeded() {
		s.stableLatency = append(s.stableLatency, stable.latency)
		s.canaryLatency = append(s.canaryLatency, canary.latency)
	}
}

func fails(w *view) bool {
	return w.err != nil && !w.unreachable() || w.status >= http.StatusInternalServerError
}

func (r *run) trendOf(s series) *loss {
	failure, slow := classify.Failure.String(), classify.Slow.String()
	failsMore := s.canaryFailed >= minFailures && s.canaryFailed >= failureRatio*(s.stableFailed+1)
	if failsMore && !classify.Covers(r.accepted, failure) {
		return &loss{failure, fmt.Sprintf("fails %d of %d requests (%s)", s.canaryFailed, s.pairs, s.lastFailure), fmt.Sprintf("fails %d", s.stableFailed)}
	}
	if len(s.canaryLatency) < minPairs || classify.Covers(r.accepted, slow) {
		return nil
	}
	stable, canary := median(s.stableLatency), median(s.canaryLatency)
	if comparison.IsSlow(canary, stable) && canary-stable >= minSlowdown {
		return &loss{slow, fmt.Sprintf("takes a median of %s", canary), fmt.Sprintf("takes %s", stable)}
	}
	return nil
}

func median(values []time.Duration) time.Duration {
	middle := slices.Sorted(slices.Values(values))[len(values)/2]
	return max(middle.Round(time.Millisecond), time.Millisecond) // 0 would mean that it is unknown
}
