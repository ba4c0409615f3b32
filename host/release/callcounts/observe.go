package callcounts

import (
	"math"
	"net/url"
	"slices"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Besides the last minute, a window remembers what is usual for its variant, and its latest
// sampled calls. These limits bound both.
const (
	// The expired calls are halved when there are more than usualCalls, and more than a minute has.
	usualCalls = 1000

	maxObservations       = 300 // more than two minutes at the full rate
	observationsPerSecond = 2
	// Observations contain client hashes, so they are deleted this long after sampling has ended.
	observationSeconds = 600
	maxWorkingRoutes   = 256
)

// Usual summarizes a variant's calls of the last few minutes, or its last thousand or so.
func Usual(tx store.ReadTx, service, variant string) (*statev1.Histogram, error) {
	w, err := LoadWindow(tx, service, variant)
	usual := callstats.Sum(w.GetEarlier())
	for _, b := range w.GetBuckets() {
		usual = callstats.Sum(usual, evenlyWeighted(b.GetCalls()))
	}
	return usual, err
}

// evenlyWeighted scales the symptoms and latencies of one second to the same total as those of any
// other. A burst then weighs as little in what is usual as it does in the observations.
func evenlyWeighted(second *statev1.Histogram) *statev1.Histogram {
	h := callstats.Sum(second)
	h.Sampled = h.Sampled * verdict.SecondWeight / max(1, callstats.Total(h.Symptoms))
	for _, counts := range [][]uint64{h.Symptoms, h.Counts} {
		total := max(1, callstats.Total(counts))
		for i, n := range counts {
			counts[i] = n * verdict.SecondWeight / total
		}
	}
	return h
}

// expire moves the buckets up to a Unix second out of the window.
func expire(w *statev1.Window, second int64) {
	for len(w.Buckets) > 0 && w.Buckets[0].GetSecond() <= second {
		expired := w.Buckets[0].GetCalls()
		w.Buckets = w.Buckets[1:]
		if w.GetEarlier().GetRequests() > max(usualCalls, WindowSeconds*expired.GetRequests()) {
			callstats.Halve(w.Earlier)
		}
		w.Earlier = callstats.Sum(w.Earlier, evenlyWeighted(expired))
	}
}

// countSymptom adds a completed call to a bucket's symptoms. Load reports have no status.
func (b *Batch) countSymptom(h *statev1.Histogram, call *donav1.CallOutcome) {
	if b.Abandoned || call.GetLoadReport() {
		return
	}
	symptom := b.statuses.symptom(call)
	// A missing file is excused only while variants share the traffic. It must be usual afterwards.
	if symptom == classify.None && call.GetSample().GetForeignAsset() {
		symptom = classify.NotFound
	}
	callstats.AddSymptom(h, storedSymptom(symptom, call.GetSample()), countOf(call))
	if call.GetSample() != nil {
		h.Sampled++
	}
}

func storedSymptom(s classify.Symptom, sample *donav1.CallSample) uint32 {
	if s == classify.NotFound && sample.GetMissing() {
		return verdict.StoredIndexPage
	}
	return verdict.StoredSymptom(s)
}

// observe keeps a few of the sampled calls in each second.
func (b *Batch) observe(w *statev1.Window, calls []*donav1.CallOutcome) {
	now := b.Received.Unix()
	var sampled []*statev1.Observation
	for _, call := range calls {
		if sample := call.GetSample(); sample != nil && !b.Abandoned {
			o := &statev1.Observation{
				Second: now, Client: classify.Client(sample),
				Route: classify.Hash(sample.GetRoute()), Symptom: storedSymptom(b.statuses.symptom(call), sample),
				LatencyMs: uint32(min(call.GetLatencyUs()/1000, math.MaxUint32)), Compared: sample.GetBasisPoints() > 0,
				Accepted: b.isAccepted(call), ShowsAccess: showsAccess(sample),
			}
			sampled = append(sampled, o)
			if o.Symptom == verdict.StoredSymptom(classify.None) && !sample.GetForeignAsset() {
				noteWorking(w, o.Route)
			}
		}
	}
	free := observationsPerSecond
	for _, o := range w.Observations[max(0, len(w.Observations)-observationsPerSecond):] {
		if o.Second == now {
			free--
		}
	}
	// Those from the future remain after the clock was set back.
	w.Observations = slices.DeleteFunc(w.Observations, func(o *statev1.Observation) bool { return o.Second > now+WindowSeconds })
	w.Observations = append(w.Observations, choose(sampled, free, now)...)
	w.Observations = w.Observations[max(0, len(w.Observations)-maxObservations):]
	if n := len(w.Observations); n > 0 && w.Observations[n-1].Second < now-observationSeconds {
		w.Observations = nil
	}
}

// showsAccess reports whether a call's response shows if the variant admits its users. Files, login pages
// and a form's redirect also work on a version that has lost every session, and strangers may be refused
// on purpose.
func showsAccess(sample *donav1.CallSample) bool {
	route := sample.GetRoute()
	isPublic := classify.IsStatic(route) || classify.IsEntryPage(&url.URL{Path: route})
	mayBeSpam := classify.IsWrite(route) && sample.GetSource() != 0 && !sample.GetCredentials()
	isStranger := sample.GetAnonymousRead() || mayBeSpam
	movesOn := sample.GetRedirect() != 0 && sample.GetRedirect() != classify.ToEntryPage
	return !isPublic && !isStranger && !movesOn
}

// choose returns up to n observations. It takes them from different clients if it can, so that a
// scanner cannot displace the others, and starts at a position that varies with the second.
func choose(all []*statev1.Observation, n int, second int64) []*statev1.Observation {
	if len(all) <= n {
		return all
	}
	const spread = 0x9e3779b97f4a7c15 // consecutive seconds give unrelated positions
	start := int(uint64(second) * spread >> 33 % uint64(len(all)))
	var first, repeated []*statev1.Observation
	seen := map[uint32]bool{}
	for _, o := range slices.Concat(all[start:], all[:start]) {
		if seen[o.Client] {
			repeated = append(repeated, o)
		} else {
			first = append(first, o)
		}
		seen[o.Client] = o.Client != 0
	}
	return append(first, repeated...)[:n]
}

func noteWorking(w *statev1.Window, route uint32) {
	if route != 0 && !slices.Contains(w.WorkingRoutes, route) {
		w.WorkingRoutes = append(w.WorkingRoutes[max(0, len(w.WorkingRoutes)+1-maxWorkingRoutes):], route)
	}
}
