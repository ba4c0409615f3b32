package comparison

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A bake lasts for hours, in which a page can also break after it has worked. So its second opinions
// are counted in runs, which end when the page works on the variant or fails on the fallback.

// AddOpinions records the fallback's responses to requests that failed on the variant.
func (b Bake) AddOpinions(o *donav1.RouteOpinions, now time.Time) {
	run := b.runOf(o.Route, o.Query)
	if run == nil {
		slices.SortStableFunc(b.Pairs, func(x, y *statev1.PairRun) int { return cmp.Compare(y.LastUnixMs, x.LastUnixMs) })
		run = &statev1.PairRun{Pairs: &donav1.RouteOpinions{Route: o.Route, Query: max(o.Query, noQuery)}}
		b.Pairs = append(b.Pairs[:min(len(b.Pairs), maxSuspects-1)], run)
	}
	if run.Pairs.Differed == 0 {
		run.FirstUnixMs = now.UnixMilli()
	}
	run.LastUnixMs = now.UnixMilli()
	addOpinions(run.Pairs, o)
	if o.Differed > 0 {
		b.DifferedUnixMs = now.UnixMilli()
	}
	if o.StableFailed > 0 {
		run.Pairs.Differed = 0
		b.FallbackFailedUnixMs = now.UnixMilli()
	}
}

func (b Bake) runOf(route string, query uint32) *statev1.PairRun {
	hash := classify.RouteHash(route)
	for _, run := range b.Pairs {
		if run.Pairs.GetQuery() == max(query, noQuery) && classify.RouteHash(run.Pairs.GetRoute()) == hash {
			return run
		}
	}
	return nil
}

// HasPairs reports whether the fallback gets copies of the failed requests for a call's page.
func (b Bake) HasPairs(call Call) bool { return b.runOf(call.Route, call.Sample.GetQuery()) != nil }

// copiesFailures reports whether the fallback got copies of a route's latest failures.
func (b Bake) copiesFailures(f *donav1.FailedRoute) bool {
	return slices.ContainsFunc(b.Pairs, func(run *statev1.PairRun) bool {
		recent := f.LastUnixMs-run.LastUnixMs < outageTime.Milliseconds()
		return recent && namesPage(f.Route, run.Pairs.GetRoute(), run.Pairs.GetQuery())
	})
}

// namesPage reports whether name is that of a page, or of its whole route.
func namesPage(name, route string, query uint32) bool {
	_, named := classify.SplitPage(name)
	sameQuery := named == "" || named == classify.ExactPage("", query)
	return sameQuery && classify.RouteHash(name) == classify.RouteHash(route)
}

func pageKey(route string, query uint32) uint32 {
	return combine(classify.RouteHash(route), max(query, noQuery))
}

// addToPairs ends a run at a success. A page that fails only for users who are logged in may still
// work for a monitor or a crawler, so their successes count only if it has failed for them too.
func (b Bake) addToPairs(call Call) {
	anonymous, run := call.Sample.GetAnonymousRead(), b.runOf(call.Route, call.Sample.GetQuery())
	if run != nil && anonymous && call.Symptom == classify.Failure {
		run.Anonymous = true
	}
	if !call.Served() || anonymous && !run.GetAnonymous() {
		return
	}
	if run != nil {
		run.Pairs.Differed = 0
	}
	state, key := b.Comparison, pageKey(call.Route, call.Sample.GetQuery())
	if len(state.ServedRoutes) < maxServedRoutes && !slices.Contains(state.ServedRoutes, key) {
		state.ServedRoutes = append(state.ServedRoutes, key)
	}
}

// hasWorked reports whether a run's page may have worked on the variant, for such clients as it fails for.
func (b Bake) hasWorked(run *statev1.PairRun) bool {
	state, o := b.Comparison, run.Pairs
	forUsers := len(state.ServedRoutes) >= maxServedRoutes || slices.Contains(state.ServedRoutes, pageKey(o.Route, o.Query))
	return forUsers || run.Anonymous // the rehearsal has tried the public pages
}

// provesFault requires a lasting run if a brief stall, or a slower recovery from an outage, could explain it.
func (b Bake) provesFault(run *statev1.PairRun) bool {
	n := run.Pairs.GetDiffered()
	if n < provingPairs || b.acceptsFailures(run) {
		return false
	}
	lasted := run.LastUnixMs-run.FirstUnixMs >= lastingTime.Milliseconds()
	nearOutage := b.FallbackFailedUnixMs >= run.FirstUnixMs-outageTime.Milliseconds()
	if run.Pairs.StableFailed > 0 || nearOutage {
		return n >= noisyPairs && lasted
	}
	return lasted || isApplicationError(run.Pairs.Code) && !b.hasWorked(run)
}

func (b Bake) acceptsFailures(run *statev1.PairRun) bool {
	return classify.Covers(b.Comparison.Accepted, difference(classify.Failure, classify.ExactPage(run.Pairs.GetRoute(), run.Pairs.GetQuery())))
}

func pageOfRun(run *statev1.PairRun) string {
	if run.Pairs.GetQuery() == noQuery {
		return run.Pairs.GetRoute()
	}
	return classify.Page(run.Pairs.GetRoute(), run.Pairs.GetQuery())
}

func (b Bake) faultOfPairs(run *statev1.PairRun) Fault {
	page := pageOfRun(run)
	detail := fmt.Sprintf("%s %s %d times in a row on %s, and %s served the same requests",
		page, predicate(classify.Failure, run.Pairs.Code), run.Pairs.Differed, b.Settings.GetVariant(), b.Settings.GetFallback())
	return Fault{Difference: difference(classify.Failure, page), Detail: detail + explainHash(page, run.LastUnixMs)}
}
