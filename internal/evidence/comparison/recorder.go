package comparison

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// These limits bound the state, however many clients and paths there are.
const (
	serviceRows = 2048
	slowestRows = 512
	recentRows  = 256
	routeRows   = 96
	maxPeriods  = 64
)

const (
	// The canary is cold until it has served for coldTime and has had coldRequests.
	coldTime     = time.Minute
	coldRequests = 5

	// The recent traffic starts again when it spans recentTime and has recentRequests. On a busy service,
	// it does so sooner, because its first clients would hide a fault that begins later.
	recentTime         = time.Minute
	recentRequests     = 200
	busyRecentTime     = 15 * time.Second
	busyRecentRequests = 3000
	minRecentTime      = BurstSeconds * time.Second
)

// Call is one reported outcome.
type Call struct {
	Canary       bool   // the cohort that the call was assigned to
	Pinned       bool   // the other variant served it
	Unidentified bool   // its caller does not report samples
	Share        uint32 // the canary's, in basis points
	Client       uint32 // 0 = no unit
	Count        uint64 // identical calls; 1 unless Unidentified
	Route, Code  string
	Symptom      classify.Symptom
	Latency      time.Duration // 0 = not measured
	Ended        time.Time     // by the caller's clock

	judge.Note

	Sample *donav1.CallSample // nil if Unidentified
}

func (c Call) servedByCanary() bool { return c.Canary != c.Pinned }

// person is the same in every draw, and is the address of a client without a unit. 0 is unknown.
func (c Call) person() uint32 { return cmp.Or(classify.Client(c.Sample), c.Client) }

// Recorder accumulates the calls of one rollout in a stored message.
type Recorder struct{ *statev1.ComparisonState }

// NewRecorder starts a comparison that ignores the accepted differences.
func NewRecorder(accepted []string) Recorder {
	return Recorder{&statev1.ComparisonState{All: newTraffic(), Recent: newTraffic(), Unidentified: newTraffic(), Accepted: accepted}}
}

func newTraffic() *statev1.TrafficState {
	return &statev1.TrafficState{Counts: &donav1.ComparedTraffic{Canary: &donav1.Cohort{}, Stable: &donav1.Cohort{}}}
}

// BeginStep discards recent traffic from before the start of the current step.
func (r Recorder) BeginStep(start time.Time) {
	if r.RecentSinceUnixMs < start.UnixMilli() {
		r.restartRecent(start)
		forgetFullShare(r.Slowest)
	}
}

func (r Recorder) restartRecent(at time.Time) {
	normal := r.Recent.GetNormal() // or a stall would look like the canary's first requests
	r.Recent, r.RecentSinceUnixMs = newTraffic(), at.UnixMilli()
	r.Recent.Normal = normal
}

// Add records calls that were reported at the given time.
func (r Recorder) Add(calls []Call, now time.Time) {
	r.advance(now)
	for _, call := range calls {
		if call.Canary && r.FirstCanaryUnixMs == 0 {
			r.FirstCanaryUnixMs = now.UnixMilli()
		}
		if call.Unidentified {
			r.addToSlowest(call, nil, r.Unidentified)
			call = markSlow(call, nil, r.Unidentified)
			if r.add(r.Unidentified, 0, call); call.Share == FullShare {
				r.add(r.Recent, 0, call) // for withoutControl
			}
			continue
		}
		r.addSampled(call)
	}
	sortByPopularity(r.Routes)
	sortByPopularity(r.RejectedRoutes)
}

func (r Recorder) addSampled(call Call) {
	probesHiddenFile := call.Sample.GetAnonymousRead() && classify.IsHidden(call.Route) && call.Symptom != classify.Failure
	if probesHiddenFile || r.excludes(call) {
		return
	}
	if call.Code == classify.Abandoned && !r.waitedUnusually(call) {
		return
	}
	call.Repeated = call.Repeated && r.isOneOfMany(call)
	r.trackAssignment(r.withoutAccepted(call))
	onlyPageAccepted := r.acceptsPage(call) && !r.accepts(call, call.Route)
	if call.Moved || onlyPageAccepted {
		call = call.asNormal()
	}
	route := r.route(call)
	r.addToSlowest(call, route, r.All)
	call = markSlow(call, route, r.All)
	if route != nil {
		r.notePopularity(route, call)
		if route.Counts.Route != call.Route { // an accepted prefix would not match its private name
			call = r.withoutAccepted(call)
		}
		r.add(route, routeRows, call)
		nameRoute(route, call.Route)
	}
	call = r.withoutAccepted(call)
	r.add(r.All, serviceRows, call)
	r.add(r.Recent, recentRows, call)
}

// acceptsPage reports whether a call's symptom is accepted for its page or anything that contains it.
func (r Recorder) acceptsPage(call Call) bool {
	return r.accepts(call, call.Route) || call.Symptom != classify.None && classify.CoversSample(r.Accepted, call.Symptom, call.Sample)
}

func (c Call) asNormal() Call {
	c.Symptom, c.Latency = classify.None, 0
	return c
}

// accepts reports whether a call's symptom is accepted for a page, a route, or the service if name is empty.
func (r Recorder) accepts(call Call, name string) bool {
	return call.Symptom != classify.None && classify.Covers(r.Accepted, difference(call.Symptom, name))
}

// withoutAccepted keeps a difference that was accepted for a route out of the service's totals.
func (r Recorder) withoutAccepted(call Call) Call {
	if r.acceptsPage(call) && !r.accepts(call, "") {
		return call.asNormal()
	}
	return call
}

// advance ends the cold start and restarts the recent traffic when they are due.
func (r Recorder) advance(now time.Time) {
	served := r.All.Counts.Canary.Requests + r.Unidentified.Counts.Canary.Requests
	warmed := !r.Warm && served >= coldRequests && now.Sub(time.UnixMilli(r.FirstCanaryUnixMs)).Abs() >= coldTime
	if warmed {
		r.Warm, r.All.CanaryLatency, r.Unidentified.CanaryLatency = true, nil, nil
		if r.Slowest != nil {
			r.Slowest.CanaryLatency = nil
		}
		for _, route := range r.Routes {
			route.CanaryLatency = nil
		}
	}
	age, requests := r.recentAge(now), requestsOf(r.Recent.Counts)
	full := age >= recentTime && requests >= recentRequests
	fullEarly := age >= busyRecentTime && requests >= busyRecentRequests
	if warmed || full || fullEarly {
		r.restartRecent(now)
	}
}

func (r Recorder) recentAge(now time.Time) time.Duration {
	return now.Sub(time.UnixMilli(r.RecentSinceUnixMs)).Abs()
}

// markSlow compares a normal response with stable's latency for its route, or else for the service.
func markSlow(call Call, route, service *statev1.TrafficState) Call {
	if call.Symptom != classify.None {
		call.Latency = 0 // an error page says nothing about the speed of the real one
	}
	if call.Latency > classify.SlowFloor && classify.IsSlow(call.Latency, cmp.Or(histogram(route.GetStableLatency()).quantile(0.5), histogram(service.StableLatency).quantile(0.5))) {
		call.Symptom = classify.Slow
	}
	return call
}

func (r Recorder) add(t *statev1.TrafficState, maxRows int, call Call) {
	counts := t.Counts
	period := slices.IndexFunc(counts.Periods, func(p *donav1.ComparedPeriod) bool { return p.BasisPoints == call.Share && p.Cold != r.Warm })
	if period < 0 {
		if period = len(counts.Periods); period == maxPeriods {
			return
		}
		counts.Periods = append(counts.Periods, &donav1.ComparedPeriod{BasisPoints: call.Share, Cold: !r.Warm, Canary: &donav1.Cohort{}, Stable: &donav1.Cohort{}})
	}
	asClient := call
	switch ownControl, repeats := isOwnControl(t, call), r.repeatsForAddress(t, call); {
	case ownControl:
		call.Repeated = false
	case repeats:
		asClient.Symptom, call.Repeated = classify.None, true
	}
	if call.Client != 0 {
		trackClient(t, maxRows, period, asClient)
	}
	if call.Pinned {
		return // it is part of its client's history, but no evidence that the variant serves
	}
	trackVisitor(t, maxRows, call)
	trackBurst(t, period, call)
	total := side(counts, call.Canary)
	for _, cohort := range []*donav1.Cohort{total, side(counts.Periods[period], call.Canary)} {
		h := history{requests: 1}
		cohort.Requests += call.Count
		if call.Symptom != classify.None {
			findOrAdd(cohort, call.Symptom).Requests += call.Count
		}
		if asClient.Symptom != classify.None {
			h.symptoms[call.Symptom] = 1
		}
		if call.Client == 0 {
			addClients(cohort, call.Count, h, &reached{})
		}
	}
	if call.Symptom != classify.None {
		count := find(total, call.Symptom)
		count.Code = call.Code
		if call.Repeated {
			count.RepeatedRequests++
		}
	}
	if call.Latency > 0 && call.Canary {
		t.CanaryLatency = histogram(t.CanaryLatency).with(call.Latency, call.Count)
	} else if call.Latency > 0 {
		t.StableLatency = histogram(t.StableLatency).with(call.Latency, call.Count)
	}
}

// Summary returns the evidence for plugins and reports. It contains no client hashes.
func (r Recorder) Summary(now time.Time) *donav1.Comparison {
	if r.Final != nil {
		return r.Final
	}
	c := &donav1.Comparison{All: summarize(r.All, now), Cold: !r.Warm, Accepted: r.Accepted}
	for _, o := range r.SecondOpinions {
		c.SecondOpinions = append(c.SecondOpinions, proto.CloneOf(o))
	}
	c.BlockedAddresses, c.BlockedRequests = r.blocked()
	if requestsOf(r.Unidentified.Counts) > 0 {
		c.Unidentified = summarize(r.Unidentified, now)
	}
	if r.Slowest != nil {
		c.Slowest = summarize(r.Slowest, now)
	}
	c.Recent = summarize(r.Recent, now)
	if r.recentAge(now) < minRecentTime { // or it could consist of one burst
		c.Recent.Periods = slices.DeleteFunc(c.Recent.Periods, func(p *donav1.ComparedPeriod) bool { return p.BasisPoints != FullShare })
	}
	for _, route := range r.Routes[:min(len(r.Routes), busiestRoutes)] {
		if route.Counts.Route != "" {
			c.Routes = append(c.Routes, summarize(route, now))
		}
	}
	for _, route := range r.RejectedRoutes {
		// Scanners request the same paths from both variants, but rarely one path this often.
		counts := route.Counts
		onCanary := counts.Canary.Requests > 2*counts.Stable.Requests
		frequent := 50*counts.Stable.Requests > r.All.Counts.Stable.Requests
		if counts.Route != "" && (onCanary || frequent) {
			c.RejectedRoutes = append(c.RejectedRoutes, summarize(route, now))
		}
	}
	c.AfterStable, c.AfterCanary = proto.CloneOf(r.AfterStable.GetCounts()), proto.CloneOf(r.AfterCanary.GetCounts())
	return c
}

func summarize(t *statev1.TrafficState, now time.Time) *donav1.ComparedTraffic {
	counts := proto.CloneOf(t.Counts)
	countClients(counts, t.Clients, t.GraphqlErrors)
	if hasAllVisitors(t) && hasUnits(counts) {
		countVisitors(counts, t.Visitors)
	}
	countBursts(counts, t, now)
	setLatency(counts.Canary, t.CanaryLatency)
	setLatency(counts.Stable, t.StableLatency)
	return counts
}

func setLatency(c *donav1.Cohort, h histogram) {
	c.P50Us, c.P90Us = uint64(h.quantile(0.5).Microseconds()), uint64(h.quantile(0.9).Microseconds())
	c.P99Us = uint64(h.quantile(0.99).Microseconds())
}
