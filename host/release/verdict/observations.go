package verdict

import (
	"math"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// When no variant can serve as a control group, the latest sampled calls are compared with what
// was usual earlier. Scanners make that unreliable, so a symptom must also be spread over the
// clients, each of which has the same weight.
const (
	// minUsualCalls is how many calls show what is usual.
	minUsualCalls = 20
	// A widespread symptom has rareFactor times its usual rate.
	rareFactor = 3
	// noticeable is the lowest median that a slow response is measured against here. Without a
	// control group, a busy machine could otherwise make a fast service look slow.
	noticeable = 100 * time.Millisecond
)

const (
	// SecondWeight is the total of one second's symptoms, and of its latencies, in what is usual.
	SecondWeight = 1000
	// StoredIndexPage is the stored symptom of an HTML page in place of a script. It is kept apart
	// from other not-found responses, because only a sample shows it.
	StoredIndexPage = uint32(classify.None) + 1
)

// StoredSymptom converts a symptom for a window, in which 0 is a normal response.
func StoredSymptom(s classify.Symptom) uint32 {
	if s == classify.None {
		return 0
	}
	return uint32(s) + 1
}

// Observations are sampled calls to one variant, oldest first.
type Observations []*statev1.Observation

// where returns the observations that match.
func (o Observations) where(matches func(*statev1.Observation) bool) Observations {
	return slices.DeleteFunc(slices.Clone(o), func(call *statev1.Observation) bool { return !matches(call) })
}

// latest returns the fewest newest observations that number n and span the given seconds. If
// there are not enough, it returns all.
func (o Observations) latest(n int, seconds int64) (_ Observations, enough bool) {
	for from := len(o) - n; from >= 0; from-- {
		if o[len(o)-1].Second-o[from].Second >= seconds {
			return o[from:], true
		}
	}
	return o, false
}

// last returns the n newest observations, or all.
func (o Observations) last(n int) Observations { return o[max(0, len(o)-n):] }

// mostCommon returns the route or the client that has the most observations.
func mostCommon(o Observations, keyOf func(*statev1.Observation) uint32) (most uint32) {
	counts := map[uint32]int{}
	for _, call := range o {
		key := keyOf(call)
		counts[key]++
		if counts[key] > counts[most] {
			most = key
		}
	}
	return most
}

// onWorkingRoutes omits the symptoms of routes that have never had a normal response, such as
// those that scanners try. If no route has had one, it omits nothing.
func (o Observations) onWorkingRoutes(working []uint32) Observations {
	return o.where(func(call *statev1.Observation) bool {
		unnamed := call.Route == 0 || len(working) == 0
		return call.Symptom == 0 || unnamed || slices.Contains(working, call.Route)
	})
}

// withoutScanners omits the clients that have requested only routes that never work. They cannot be
// following a link of the canary.
func (t Traffic) withoutScanners(o Observations) Observations {
	visitors := map[uint32]bool{}
	for _, call := range Observations(slices.Concat(t.CanaryCalls, t.StableCalls)).onWorkingRoutes(t.WorkingRoutes) {
		visitors[call.Client] = true
	}
	return o.where(func(call *statev1.Observation) bool { return visitors[call.Client] })
}

// A probe measures one symptom in observations.
type probe struct {
	symptom  classify.Symptom
	usual    float64       // its rate
	median   time.Duration // for the symptom Slow
	accepted []string      // differences
	only     []uint32      // if not empty, the routes on which it counts

	indexPages      bool // StoredIndexPage counts too
	ignoresAccepted bool // so do the calls that were accepted when they were reported
}

// newProbe returns false if the symptom is accepted, or if its usual rate is unknown.
func newProbe(s classify.Symptom, usual *statev1.Histogram, accepted []string) (p probe, known bool) {
	p.symptom, p.accepted = s, accepted
	rate := callstats.Rate{Bad: callstats.SymptomCount(usual, StoredSymptom(s)), Total: callstats.Total(usual.GetSymptoms())}
	switch s {
	case classify.RedirectLoop, classify.Empty, classify.GraphQLError: // only samples show these
		rate.Total = usual.GetSampled()
	case classify.Slow:
		p.median = max(callstats.Latency(usual, 50), noticeable)
		rate = callstats.Rate{Total: callstats.Total(usual.GetCounts())}
		for i, n := range usual.GetCounts() {
			if classify.IsSlow(time.Duration(callstats.BucketLow(i+1))*time.Microsecond, p.median) {
				rate.Bad += n
			}
		}
	}
	p.usual = rate.Value()
	return p, usual.GetRequests() >= minUsualCalls && rate.Total > 0 && !classify.Covers(accepted, s.String())
}

// withIndexPages extends a probe of not-found responses. The usual calls must have been sampled,
// which those before a rollout are not.
func (p probe) withIndexPages(usual *statev1.Histogram) probe {
	if p.symptom == classify.NotFound && usual.GetSampled() > 0 {
		p.indexPages = true
		p.usual += callstats.Rate{Bad: callstats.SymptomCount(usual, StoredIndexPage), Total: usual.GetSampled()}.Value()
	}
	return p
}

func (p probe) affects(call *statev1.Observation) bool {
	has := call.Symptom == StoredSymptom(p.symptom) || p.indexPages && call.Symptom == StoredIndexPage
	if p.symptom == classify.Slow {
		has = call.Symptom == 0 && classify.IsSlow(time.Duration(call.LatencyMs)*time.Millisecond, p.median)
	}
	counts := len(p.only) == 0 || call.Route == 0 || slices.Contains(p.only, call.Route)
	accepted := !p.ignoresAccepted && p.accepts(call)
	return has && counts && !accepted
}

// accepts also matches the hash of a route that was accepted after the call.
func (p probe) accepts(call *statev1.Observation) bool {
	if call.Accepted || len(p.accepted) == 0 {
		return call.Accepted
	}
	return classify.Covers(p.accepted, p.symptom.String()+":"+classify.PrivateRoute("GET", call.Route))
}

func (p probe) rate(o Observations) callstats.Rate {
	return callstats.Rate{Bad: uint64(len(o.where(p.affects))), Total: uint64(len(o))}
}

// chanceOfLull is the probability of as many calls without the symptom as have followed the latest one
// with it, if it were still as common as it has been since the first.
func (p probe) chanceOfLull(o Observations) float64 {
	first := slices.IndexFunc(o, p.affects)
	if first < 0 {
		return 0
	}
	end := len(o)
	for !p.affects(o[end-1]) {
		end--
	}
	during := p.rate(o[first:end])
	during.Total++ // so that one normal call is never conclusive
	return math.Pow(1-during.Value(), float64(len(o)-end))
}

// byClient returns the mean of the clients' own rates, and how many of them are affected. A call
// without a client counts as a client of its own.
func (p probe) byClient(o Observations) (mean float64, affected, clients int) {
	var rates []callstats.Rate
	index := map[uint32]int{}
	for _, call := range o {
		at, seen := index[call.Client]
		if !seen || call.Client == 0 {
			at = len(rates)
			index[call.Client] = at
			rates = append(rates, callstats.Rate{})
		}
		rates[at].Total++
		if p.affects(call) {
			rates[at].Bad++
		}
	}
	for _, r := range rates {
		mean += r.Value() / float64(len(rates))
		if r.Bad > 0 {
			affected++
		}
	}
	return mean, affected, len(rates)
}

// exceeds reports whether the symptom is above a rate, both by request and by client. One or two
// clients count only if they are the majority, as when all requests come from one address.
func (p probe) exceeds(o Observations, rate float64) bool {
	mean, affected, clients := p.byClient(o)
	spread := affected >= minBad || 2*affected > clients
	return spread && min(p.rate(o).Value(), mean) > rate
}

// widespread reports whether most requests and most clients have the symptom on routes that are
// known to work. Fewer than three clients may be scanners, so nearly all of their requests must
// have it, and some route must have worked.
func (p probe) widespread(o Observations, working []uint32) bool {
	_, affected, _ := p.byClient(o)
	certain := affected >= minBad || len(working) > 0 && p.rate(o).Value() >= BrokenRate
	return certain && p.exceeds(o, max(mostRate, rareFactor*p.usual))
}
