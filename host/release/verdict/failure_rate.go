package verdict

import (
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// One rule asks whether the service as a whole fails more on the new version than on the old one. It
// finds the recent period whose failures chance explains least, and then checks that they have not ended.
// It is only a suspicion, so it holds a rollout (holds.go) or warns after the promotion (standby.go).
const (
	// Any service is assumed to fail minUsualRate of its calls, and up to twice its measured rate.
	minUsualRate = 0.01
	// minIncrease is the smallest increase of the rate that matters.
	minIncrease = 0.03

	// suspectSurprise takes two failures among about 15 calls. Such a hold ends within a minute if no more follow.
	suspectSurprise = 3
	// clearSurprise takes four failures among 20 calls.
	clearSurprise = 8

	// Failures that are over within briefSeconds may be any mishap.
	briefSeconds = 45

	// The failures have ended once later calls differ from them with clearSurprise. Where calls are too
	// few for that, they have ended after a pause, which is longer if they have lasted.
	briefPause = time.Minute
	maxPause   = 10 * time.Minute
)

// A tolerance separates the new version's ordinary failures from too many.
type tolerance struct {
	usual    float64 // the rate that a period's failures must be improbable for
	surprise float64 // how improbable; see callstats.Rate.Surprise
	limit    float64 // the rate that they must exceed
	seconds  int     // how many seconds must contain one
}

// toleranceFor derives a tolerance from the old version's rate.
func toleranceFor(old float64) tolerance {
	usual := max(minUsualRate, farAbove(min(old, maxUsualRate)))
	return tolerance{usual: usual, surprise: suspectSurprise, limit: max(usual, old+minIncrease), seconds: 2}
}

// continued is the tolerance for failures that have been found already, so that chance does not end them.
func (t tolerance) continued() tolerance {
	return tolerance{usual: t.usual * 3 / 4, limit: t.limit * 3 / 4, seconds: 1}
}

func (t tolerance) exceededBy(r callstats.Rate) bool {
	return r.Value() > t.limit && r.Surprise(t.usual) > t.surprise
}

// A timeline has a variant's calls by Unix second, newest first.
type timeline []timedCalls

type timedCalls struct {
	second int64
	callstats.Rate
}

// countedCalls returns all calls of a window since a Unix second. Abandoned ones count as failed.
func countedCalls(w *statev1.Window, since int64) (t timeline) {
	for _, b := range slices.Backward(w.GetBuckets()) {
		if r := callstats.Unanswered(b.GetCalls()); b.GetSecond() >= since && r.Total > 0 {
			t = append(t, timedCalls{b.GetSecond(), r})
		}
	}
	return t
}

// sampledCalls covers more time than countedCalls, and knows which failures are accepted.
func (p probe) sampledCalls(o Observations) (t timeline) {
	for _, call := range slices.Backward(o) {
		if len(t) == 0 || t[len(t)-1].second != call.Second {
			t = append(t, timedCalls{second: call.Second})
		}
		calls := &t[len(t)-1]
		calls.Total++
		if p.affects(call) {
			calls.Bad++
		}
	}
	return t
}

// withoutWorstClient omits the client that has the symptom most often, and counts the remaining clients.
// It omits nothing if the calls have no client.
func (p probe) withoutWorstClient(o Observations) (_ Observations, others int) {
	worst := mostCommon(o.where(p.affects), (*statev1.Observation).GetClient)
	o = o.where(func(call *statev1.Observation) bool { return worst == 0 || call.Client != worst })
	_, _, others = p.byClient(o)
	return o, others
}

func (o Observations) since(second int64) Observations {
	return o.where(func(call *statev1.Observation) bool { return call.Second >= second })
}

func (o Observations) until(second int64) Observations {
	return o.where(func(call *statev1.Observation) bool { return call.Second <= second })
}

func (t timeline) sum() (r callstats.Rate) {
	for _, calls := range t {
		r = r.Plus(calls.Rate)
	}
	return r
}

// began returns the oldest second of a timeline that is not empty.
func (t timeline) began() int64 { return t[len(t)-1].second }

// failingPeriod returns the calls since the failures began, or nil if there are not too many or they have ended.
func (t timeline) failingPeriod(tolerated tolerance, now int64) timeline {
	for {
		period := t.worstPeriod(tolerated)
		t = period.sinceRecovery(tolerated, now)
		if len(t) == 0 {
			return period
		}
	}
}

// worstPeriod returns the most improbable of the periods that last until now and exceed the tolerance.
func (t timeline) worstPeriod(tolerated tolerance) (worst timeline) {
	var r callstats.Rate
	seconds := 0
	for i, calls := range t {
		r = r.Plus(calls.Rate)
		if calls.Bad == 0 {
			continue
		}
		seconds++
		if seconds >= tolerated.seconds && tolerated.exceededBy(r) {
			worst, tolerated.surprise = t[:i+1], r.Surprise(tolerated.usual)
		}
	}
	return worst
}

// sinceRecovery returns the calls after a period's failures have ended, or nil if they continue.
func (t timeline) sinceRecovery(tolerated tolerance, now int64) (recovered timeline) {
	all := t.sum()
	var later callstats.Rate
	for n := 1; n < len(t); n++ {
		later = later.Plus(t[n-1].Rate)
		if t[n].Bad == 0 || later.Value() > tolerated.limit {
			continue
		}
		earlier := callstats.Rate{Bad: all.Bad - later.Bad, Total: all.Total - later.Total}
		differs := n >= failingSeconds && callstats.Rates{Canary: earlier, Stable: later}.Surprise() > clearSurprise
		if differs || later.Bad == 0 && t[n:].pausedUntil(now) {
			recovered = t[:n]
		}
	}
	return recovered
}

// pausedUntil reports whether a period that ends with a failure is long enough ago.
func (t timeline) pausedUntil(now int64) bool {
	paused := time.Duration(now-t[0].second) * time.Second
	return paused >= maxPause || paused >= briefPause && !t.lasts()
}

// worstBurst returns the consecutive seconds with the most bad calls, and the later ones.
func (t timeline) worstBurst(seconds int64) (burst, later timeline) {
	for from, newest := range t {
		to := from
		for to < len(t) && newest.second-t[to].second < seconds {
			to++
		}
		if newest.Bad > 0 && t[from:to].sum().Bad > burst.sum().Bad {
			burst, later = t[from:to], t[:from]
		}
	}
	return burst, later
}

// lasts reports whether a period's failures are more than brief.
func (t timeline) lasts() bool {
	burst, _ := t.worstBurst(briefSeconds)
	return t.sum().Bad >= burst.sum().Bad+minBad
}

// latestFailure returns its Unix second, or 0.
func (t timeline) latestFailure() int64 {
	at := slices.IndexFunc(t, func(calls timedCalls) bool { return calls.Bad > 0 })
	if at < 0 {
		return 0
	}
	return t[at].second
}
