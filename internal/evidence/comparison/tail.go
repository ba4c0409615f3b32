package comparison

import (
	"fmt"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// The symptom slow is measured against the median, so many healthy responses have it, and its margin is
// wide. The tests in this file find the slowdowns that it misses.
const (
	// A response is in the tail if it takes tailFactor times stable's p99, and at least tailFloor longer.
	tailFactor = 2
	tailFloor  = 200 * time.Millisecond
	// An excess of provenTail rolls back. A smaller one may be that large, so it is worth a wait.
	provenTail    = 0.01
	suspectedTail = provenTail / 2

	// minLongPoll is the lowest median of a route that may be a long poll.
	minLongPoll = time.Second

	// A caller has waited unusually long after waitFactor times stable's p99, and at least waitFloor more.
	// Hardly any response of a version that is 20% slower takes that long, so a hedged call or a closed tab does not.
	waitFactor = 1.5
	waitFloor  = 50 * time.Millisecond

	// A median has doubled at doubling times stable's, which allows for the histogram's resolution,
	// if that adds doublingFloor. It takes minDoubled responses of each variant.
	doubling      = 1.65
	doublingFloor = 100 * time.Millisecond
	minDoubled    = 100
	// The p90 must have grown too. If half of the requests are quick, chance decides on which side a median lies.
	p90Growth = 1.3
)

// inTail reports whether a response is far slower than a p99.
func inTail(latency, p99 time.Duration) bool { return latency > max(tailFactor*p99, p99+tailFloor) }

// usualP99 returns stable's p99 for a route, which may be nil, or else for the service. It is 0 if nothing is
// usual, because stable hardly serves the route. It may be new, or a long poll without news.
func usualP99(route, service *statev1.TrafficState) time.Duration {
	if route.GetCounts().GetStable().GetRequests() >= minTimed {
		return histogram(route.StableLatency).quantile(0.99)
	}
	return histogram(service.StableLatency).quantile(0.99)
}

// waitedUnusually reports whether an abandoned call counts as a failure. None does during the cold start,
// when a slow canary makes its callers hedge or leave.
func (r Recorder) waitedUnusually(call Call) bool {
	if !r.Warm {
		return false
	}
	p99 := usualP99(r.route(call), r.All)
	return p99 > 0 && call.Latency > max(time.Duration(waitFactor*float64(p99)), p99+waitFloor)
}

// addToSlowest counts a normal response, unless it may be a long poll, whose time depends on the news.
func (r Recorder) addToSlowest(call Call, route, service *statev1.TrafficState) {
	p99 := usualP99(route, service)
	timed := call.Symptom == classify.None && call.Latency > 0
	mayBeLongPoll := histogram(route.GetStableLatency()).quantile(0.5) >= minLongPoll
	if !timed || p99 == 0 || mayBeLongPoll {
		return
	}
	if inTail(call.Latency, p99) {
		call.Symptom = classify.Slow
	}
	if r.acceptsPage(call) {
		call = call.asNormal()
	}
	if r.Slowest == nil {
		r.Slowest = newTraffic()
	}
	call.Repeated = false
	r.add(r.Slowest, slowestRows, call)
}

// forgetFullShare empties the periods in which the canary had all traffic, because a repeated step
// must not be blamed for an earlier attempt. t may be nil.
func forgetFullShare(t *statev1.TrafficState) {
	for i, p := range t.GetCounts().GetPeriods() {
		if p.BasisPoints != FullShare {
			continue
		}
		p.Canary, p.Stable = &donav1.Cohort{}, &donav1.Cohort{}
		t.Seconds = slices.DeleteFunc(t.Seconds, func(s *statev1.SymptomSecond) bool { return int(s.Period) == i })
		rows := slices.DeleteFunc(slices.Collect(slices.Chunk(t.Clients, rowLen)), func(row []byte) bool { return int(row[hashLen]/2) == i })
		t.Clients = slices.Concat(rows...)
	}
}

// examineTail tests whether more of the canary's responses are far slower than stable's p99.
func examineTail(c *donav1.Comparison) finding {
	if c.GetSlowest() == nil || c.GetCold() { // most cold starts have a tail, which would delay the first step
		return finding{}
	}
	f := examine(c, c.GetSlowest(), classify.Slow)
	f.kind = slowTail
	if f.canaryRate-f.stableRate < provenTail || followsMedian(c.GetSlowest()) {
		f.concern = min(f.concern, Possible)
	}
	// One slow route is described better by itself, and can be accepted alone.
	route := worstRoute(c, classify.Slow)
	if muchSlower(route) && excess(route, classify.Slow) > explainedShare*excess(c.GetSlowest(), classify.Slow) {
		f.kind, f.traffic = higherRate, route
	}
	return f
}

// followsMedian reports whether a doubled median explains the p99.
func followsMedian(t *donav1.ComparedTraffic) bool {
	canary, stable := t.GetCanary(), t.GetStable()
	factor := float64(canary.GetP50Us()) / float64(max(stable.GetP50Us(), 1))
	return hasDoubled(t) && float64(canary.GetP99Us()) < tailFactor*factor*float64(stable.GetP99Us())
}

func hasDoubled(t *donav1.ComparedTraffic) bool {
	canary, stable := t.GetCanary(), t.GetStable()
	twice := float64(canary.GetP50Us()) >= doubling*float64(stable.GetP50Us())
	noticeable := duration(canary.GetP50Us()) >= duration(stable.GetP50Us())+doublingFloor
	throughout := float64(canary.GetP90Us()) >= p90Growth*float64(stable.GetP90Us())
	return twice && noticeable && throughout
}

// tailWithoutControl is withoutControl for the slow tail.
func tailWithoutControl(c *donav1.Comparison) finding {
	t := c.GetSlowest()
	if classify.Covers(c.GetAccepted(), classify.Slow.String()) || len(controlled(t)) == 0 {
		return finding{}
	}
	for _, p := range t.GetPeriods() {
		periods := []*donav1.ComparedPeriod{{Canary: p.GetCanary(), Stable: t.GetStable()}}
		if p.GetBasisPoints() == FullShare && !p.GetCold() && slightlyWorse(periods, classify.Slow) {
			return finding{kind: slowTail, traffic: t, symptom: classify.Slow, concern: Likely}
		}
	}
	return finding{}
}

// doubled finds a canary whose responses take about twice as long. That may be the price of a feature,
// so it holds the rollout for a decision instead of rolling it back.
func doubled(c *donav1.Comparison) finding {
	t := c.GetSlowest()
	var timed uint64
	for _, p := range controlled(t) {
		if !p.GetCold() {
			timed += min(p.GetCanary().GetRequests(), t.GetStable().GetRequests())
		}
	}
	if !hasDoubled(t) || timed < minDoubled || classify.Covers(c.GetAccepted(), classify.Slow.String()) {
		return finding{}
	}
	return finding{kind: doubledMedian, traffic: t, symptom: classify.Slow, concern: Likely}
}

// describeLatency describes a finding of this file.
func (f finding) describeLatency(canaryName, stableName string) string {
	canary, stable := f.traffic.GetCanary(), f.traffic.GetStable()
	if f.kind == doubledMedian {
		return fmt.Sprintf("the median response took %s on %s, and %s on %s",
			duration(canary.GetP50Us()), canaryName, duration(stable.GetP50Us()), stableName)
	}
	n := requestCounts(f.traffic, classify.Slow)
	text := fmt.Sprintf("the service was far slower than usual for %d of %d requests on %s, and %d of %d on %s",
		n.canaryAffected, n.canary, canaryName, n.stableAffected, n.stable, stableName)
	if canary.GetP99Us() > stable.GetP99Us() {
		text += fmt.Sprintf(" (p99 %s against %s)", duration(canary.GetP99Us()), duration(stable.GetP99Us()))
	}
	return text
}
