package comparison

import (
	"cmp"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// One stall affects all clients that have a request at that moment, so they are no independent evidence.
// A difference must therefore also show outside the canary's worst seconds.
const (
	// BurstSeconds is how many whole seconds the responses of a stall of three seconds can end in.
	BurstSeconds = 5
	// BurstWait is how long a burst holds the step, to see whether it continues.
	BurstWait = 10 * time.Second
	// steadySeconds must have a normal response, both before a stall and after it.
	steadySeconds = 3
	// keptSeconds allows for callers that report at different times.
	keptSeconds = 3 * BurstSeconds
	// A burst with a smaller share of a symptom's requests cannot explain a difference that matters.
	minBurstShare = 0.2
)

// trackBurst counts the canary's failed and slow calls by second. It keeps the latest seconds and the worst ones.
func trackBurst(t *statev1.TrafficState, period int, call Call) {
	if !call.Canary || call.Ended.IsZero() {
		return
	}
	second, symptom := call.Ended.Unix(), uint32(call.Symptom)
	if call.Symptom == classify.None {
		t.Normal = withNormalResponses(t.Normal, second, call.Count)
	}
	if call.Symptom != classify.Failure && call.Symptom != classify.Slow { // a stall causes no other
		return
	}
	for _, s := range slices.Backward(t.Seconds) {
		if s.Unix == second && s.Symptom == symptom && s.Period == uint32(period) {
			s.Count += call.Count
			return
		}
	}
	burst := worstBurst(t.Seconds, symptom)
	t.Seconds = slices.DeleteFunc(t.Seconds, func(s *statev1.SymptomSecond) bool {
		distant := max(s.Unix-second, second-s.Unix) > keptSeconds
		return s.Symptom == symptom && distant && !slices.Contains(burst, s)
	})
	t.Seconds = append(t.Seconds, &statev1.SymptomSecond{
		Unix: second, Symptom: symptom, Period: uint32(period), Count: call.Count, Normal: proto.CloneOf(t.Normal),
	})
}

func withNormalResponses(n *statev1.NormalResponses, second int64, count uint64) *statev1.NormalResponses {
	if n == nil {
		n = &statev1.NormalResponses{}
	}
	n.Count += count
	if second > n.LatestUnix {
		n.Seconds++
		n.LatestUnix = second
	}
	return n
}

// ServedSteadily reports whether some normal responses, in a number of seconds, make a burst beside them look
// like a stall. A test that sends its requests in batches has no such traffic, and may never repeat the broken one.
func ServedSteadily(responses, seconds, burst uint64) bool {
	return seconds >= steadySeconds && 2*responses >= burst
}

// worstBurst returns the entries of the BurstSeconds in which a symptom was most frequent.
func worstBurst(seconds []*statev1.SymptomSecond, symptom uint32) []*statev1.SymptomSecond {
	within := func(s *statev1.SymptomSecond, first int64) bool {
		return s.Symptom == symptom && s.Unix >= first && s.Unix < first+BurstSeconds
	}
	var most uint64
	var began int64
	for _, first := range seconds {
		var n uint64
		for _, s := range seconds {
			if within(s, first.Unix) {
				n += s.Count
			}
		}
		if n > most {
			most, began = n, first.Unix
		}
	}
	return slices.DeleteFunc(slices.Clone(seconds), func(s *statev1.SymptomSecond) bool { return !within(s, began) })
}

// countBursts adds the worst burst of each symptom to a summary of t, if it may be a stall.
func countBursts(counts *donav1.ComparedTraffic, t *statev1.TrafficState, now time.Time) {
	for _, s := range []classify.Symptom{classify.Failure, classify.Slow} {
		total := find(counts.Canary, s)
		burst := worstBurst(t.Seconds, uint32(s))
		if total == nil || len(burst) == 0 {
			continue
		}
		var requests uint64
		for _, second := range burst {
			requests += second.Count
		}
		bySecond := func(a, b *statev1.SymptomSecond) int { return cmp.Compare(a.Unix, b.Unix) }
		first, last := slices.MinFunc(burst, bySecond), slices.MaxFunc(burst, bySecond)
		before, untilEnd, all := first.GetNormal(), last.GetNormal(), t.GetNormal()
		recent := now.Sub(time.Unix(last.Unix, 0)).Abs() < BurstWait
		recovered := ServedSteadily(all.GetCount()-untilEnd.GetCount(), all.GetSeconds()-untilEnd.GetSeconds(), requests)
		if !ServedSteadily(before.GetCount(), before.GetSeconds(), requests) || !recent && !recovered {
			continue
		}
		total.BurstRequests, total.BurstRecent = requests, recent
		for _, second := range burst {
			findOrAdd(counts.Periods[second.Period].Canary, s).BurstRequests += second.Count
		}
	}
}

// concernBeyondBurst returns the highest concern that a difference justifies, if one stall may have caused
// its worst burst.
func concernBeyondBurst(affected *donav1.SymptomCount, periods []*donav1.ComparedPeriod, s classify.Symptom, margin float64) Concern {
	burst := affected.GetBurstRequests()
	if burst < minAffected || float64(burst) < minBurstShare*float64(affected.GetRequests()) {
		return Proven
	}
	rest := withoutBurst(periods, s)
	canary, stable := requestRates(rest, s)
	differs, evidence := matters(canary, stable, margin), requestEvidence(rest, s)
	switch {
	case differs && evidence >= math.Log(likelyFraction*serviceEvidence):
		return Proven
	case affected.GetBurstRecent():
		return Likely
	case differs && evidence >= math.Log(possibleFraction*serviceEvidence):
		return Likely
	}
	return NoConcern
}

// withoutBurst returns periods whose counts of requests omit the canary's worst burst.
func withoutBurst(periods []*donav1.ComparedPeriod, s classify.Symptom) (rest []*donav1.ComparedPeriod) {
	for _, p := range periods {
		p = proto.CloneOf(p)
		if count := find(p.GetCanary(), s); count != nil {
			burst := min(count.BurstRequests, count.Requests, p.Canary.Requests)
			count.Requests -= burst
			p.Canary.Requests -= burst
		}
		if p.GetCanary().GetRequests() > 0 {
			rest = append(rest, p)
		}
	}
	return rest
}
