package verdict

import (
	"cmp"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file applies the rule of failure_rate.go after the promotion.

// RatesAtEnd returns what a promoted variant's failures are compared with. before has stable's calls
// before the rollout, and may be nil.
func (p Plan) RatesAtEnd(counts *statev1.StepCounts, before *statev1.Histogram, wall time.Time) *statev1.FailureRates {
	if len(p.Spec.GetFailureStatuses())+len(p.Spec.GetSuccessStatuses()) > 0 {
		before = nil // failures meant something else then
	}
	old := callstats.Unanswered(callstats.Sum(before, counts.GetEarlierStable(), counts.GetStable()))
	rates := &statev1.FailureRates{OldFailed: old.Bad, OldCalls: old.Total, PromotedUnix: wall.Unix()}
	if !p.noErrorLimit {
		rates.ErrorLimit = float64(LimitOf(p.Spec).BasisPoints()) / units.FullShare
	}
	return rates
}

// A Successor is a variant that serves in a standby's place.
type Successor struct {
	Standby  *statev1.VariantRecord
	Window   *statev1.Window
	Accepted []string // differences
	Warned   []uint32 // hashes of the routes that have a warning of their own
	// ByClient means that a single client's failures have a warning of their own. An error limit counts requests.
	ByClient   bool
	WasFailing bool
}

const (
	// clusterFactor raises the evidence that a tolerance below minFailureLimit requires. A few failures in a
	// row would otherwise exceed it, as retries and the files of one page do.
	clusterFactor = 3
	// CallsValid is how long a variant's last counted calls describe it, if no others follow.
	CallsValid = 10 * time.Minute
)

// highestTolerance applies to failures that have been brief so far, which any mishap may have caused.
func (s Successor) highestTolerance() tolerance {
	limit := cmp.Or(s.Standby.GetFailureLimit(), mostRate)
	if s.acceptsAll() {
		limit = max(limit, mostRate)
	}
	return tolerance{usual: limit, limit: limit, surprise: holdSurprise, seconds: failingSeconds}
}

// acceptsAll reports whether failures are accepted for the whole service. More than mostRate of the
// calls must then fail, so that an outage still raises the warning.
func (s Successor) acceptsAll() bool {
	return s.ByClient && classify.Covers(s.Accepted, classify.Failure.String())
}

// tolerance is as low as the standby's calls and the rollout's own limit allow.
func (s Successor) tolerance() tolerance {
	rates, t := s.Standby.GetRates(), s.highestTolerance()
	old := callstats.Rate{Bad: rates.GetOldFailed(), Total: rates.GetOldCalls()}
	if old.Total >= minBaseline && !s.acceptsAll() {
		_, possible := old.Interval(holdZ)
		lowest, measured := max(possible, rates.GetErrorLimit()), toleranceFor(old.Value())
		t.usual, t.limit = min(t.usual, max(measured.usual, lowest)), min(t.limit, max(measured.limit, lowest))
		t.surprise += clusterFactor * math.Log(max(1, minFailureLimit/t.usual))
	}
	if s.WasFailing {
		return t.continued()
	}
	return t
}

// failingPeriod returns the calls since too many began to fail, or nil. The latest call stands for the
// present, because a pause without calls shows nothing.
func (s Successor) failingPeriod(calls timeline, latest int64) timeline {
	period := calls.failingPeriod(s.tolerance(), latest)
	if period == nil || period.lasts() || s.WasFailing {
		return period
	}
	return calls.failingPeriod(s.highestTolerance(), latest)
}

// Fails reports whether the successor fails more than the standby did, and returns the rates of both. One that
// was failing remains so when its callers give up, until it serves again.
func (s Successor) Fails(now time.Time) (*statev1.FailureRates, bool) {
	was := s.Standby.GetRates()
	counted := countedCalls(s.Window, now.Add(-CallsValid).Unix())
	if len(counted) == 0 {
		return was, s.WasFailing
	}
	calls, began, sampled := s.failingCalls(counted)
	rates := &statev1.FailureRates{
		OldFailed: was.GetOldFailed(), OldCalls: was.GetOldCalls(), ErrorLimit: was.GetErrorLimit(), PromotedUnix: was.GetPromotedUnix(),
		Failed: calls.Bad, Calls: calls.Total, Sampled: sampled, Spread: calls.Bad > 0 && s.failsElsewhere(began),
	}
	// Once the rate has exceeded that limit, tests may have lowered it.
	wasBelow := !s.WasFailing || was.GetBelowLimit()
	rates.BelowLimit = calls.Bad > 0 && wasBelow && calls.Value() <= s.Standby.GetFailureLimit()
	return rates, calls.Bad > 0
}

// failingCalls returns the calls since too many began to fail, or none. The counts of the last minute decide
// sooner on a busy service, and the sample covers enough time for a quiet one.
func (s Successor) failingCalls(counted timeline) (_ callstats.Rate, began int64, sampled bool) {
	latest, p := counted[0].second, probe{symptom: classify.Failure, accepted: s.Accepted}
	// The steps have compared its earlier failures with stable's of the same time.
	all := Observations(s.Window.GetObservations()).since(s.Standby.GetRates().GetPromotedUnix() - briefSeconds)
	p.ignoresAccepted = !s.ByClient || s.acceptsAll()
	countsAccepted := !p.ignoresAccepted && slices.ContainsFunc(s.Accepted, isFailureOfRoute)
	period := s.failingPeriod(counted, latest)
	if period != nil && !countsAccepted && !s.oneClientFails(p, all, period) {
		return period.sum(), period.began(), false
	}
	witnesses := all
	if others, n := p.withoutWorstClient(all); s.ByClient && n > 0 {
		witnesses = others
	}
	period = s.failingPeriod(p.sampledCalls(witnesses), latest)
	if period == nil {
		return callstats.Rate{}, 0, false
	}
	return p.rate(all.since(period.began())), period.began(), true
}

// failsElsewhere reports whether a third of the failures since a Unix second are on routes without a warning.
func (s Successor) failsElsewhere(since int64) bool {
	p := probe{symptom: classify.Failure, accepted: s.Accepted}
	failures := Observations(s.Window.GetObservations()).since(since).where(p.affects)
	elsewhere := failures.where(func(call *statev1.Observation) bool { return !slices.Contains(s.Warned, call.Route) })
	return len(elsewhere) >= minBad && 3*len(elsewhere) >= len(failures)
}

func isFailureOfRoute(difference string) bool {
	return strings.HasPrefix(difference, classify.Failure.String()+":")
}

// oneClientFails reports whether the calls are tolerable, apart from those of one client among several.
// The samples omit abandoned calls, so those cannot be attributed to one client.
func (s Successor) oneClientFails(p probe, all Observations, period timeline) bool {
	latest := all.since(period.began())
	_, clients := p.withoutWorstClient(s.Window.GetObservations())
	hasClients := slices.ContainsFunc(latest, func(call *statev1.Observation) bool { return call.Client != 0 })
	others, _ := p.withoutWorstClient(latest)
	tolerated := s.tolerance()
	tolerated.surprise = min(tolerated.surprise, holdSurprise)
	several := s.ByClient && hasClients && clients > 1
	abandoned := callstats.Rate{Bad: s.abandonedSince(period.began()), Total: period.sum().Total}
	return several && !tolerated.exceededBy(p.rate(others)) && !tolerated.exceededBy(abandoned)
}

// abandonedSince counts the calls that callers have given up on since a Unix second.
func (s Successor) abandonedSince(second int64) (n uint64) {
	for _, b := range s.Window.GetBuckets() {
		if b.GetSecond() >= second {
			n += callstats.Total(b.GetCalls().GetAbandoned())
		}
	}
	return n
}
