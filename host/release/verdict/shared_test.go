package verdict

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

var workingRoute, otherRoute = classify.Hash("GET /"), classify.Hash("GET /wp-login.php")

// usualWith returns 1,000 sampled calls, of which the given percentage has a symptom.
func usualWith(s classify.Symptom, percent uint64) *statev1.Histogram {
	h := calls(0, 1000)
	h.Sampled = 1000
	callstats.AddSymptom(h, StoredSymptom(s), 10*percent)
	callstats.AddSymptom(h, StoredSymptom(classify.None), 1000-10*percent)
	return h
}

// observe returns two calls for each second from from to until seconds before now. They come
// from 20 clients, and the given percentage is not found.
func observe(from, until int64, percent int, edits ...func(*statev1.Observation)) (o Observations) {
	for i := range int(2 * (from - until)) {
		call := &statev1.Observation{Second: now.Unix() - from + int64(i/2), Client: uint32(1 + i/3%20), Route: workingRoute, LatencyMs: 20, Compared: true}
		if i%10 < percent/10 {
			call.Symptom, call.Route = StoredSymptom(classify.NotFound), otherRoute
		}
		for _, edit := range edits {
			edit(call)
		}
		o = append(o, call)
	}
	return o
}

func oneScanner(call *statev1.Observation) {
	if call.Symptom != 0 {
		call.Client = 99
	}
}

// showing replaces the not-found responses with a stored symptom.
func showing(symptom uint32) func(*statev1.Observation) {
	return func(call *statev1.Observation) {
		if call.Symptom != 0 {
			call.Symptom = symptom
		}
	}
}

var denied = showing(StoredSymptom(classify.Denied))

func oneAddress(call *statev1.Observation)     { call.Client = 99 }
func onWorkingRoute(call *statev1.Observation) { call.Route = workingRoute }
func withoutCanary(call *statev1.Observation)  { call.Compared = false }

// observeSharedFault gives both variants 404s for the last 70 seconds.
func (in *Input) observeSharedFault(percent int, edits ...func(*statev1.Observation)) {
	in.FirstStepStarted = now.Add(-5 * time.Minute)
	in.Usual = usualWith(classify.NotFound, 0)
	t := &in.Traffic
	t.Second, t.WorkingRoutes = now.Unix(), []uint32{workingRoute}
	t.StableCalls, t.CanaryCalls = observe(70, 0, percent, edits...), observe(70, 0, percent, edits...)
}

func TestSharedFaults(t *testing.T) {
	unrelated := &statev1.CanaryPause{Unrelated: []string{"not-found"}}
	for name, c := range map[string]struct {
		edit          func(*Input)
		holds, pauses bool
	}{
		"it persists":          {unchanged, true, true},
		"behind one address":   {func(in *Input) { in.observeSharedFault(30, oneAddress) }, true, true},
		"a scanner":            {func(in *Input) { in.observeSharedFault(80, oneScanner) }, false, false},
		"a small increase":     {func(in *Input) { in.Usual = usualWith(classify.NotFound, 21) }, false, false},
		"it was usual":         {func(in *Input) { in.Usual = usualWith(classify.NotFound, 30) }, false, false},
		"no calls before":      {func(in *Input) { in.Usual = nil }, false, false},
		"only unsampled calls": {func(in *Input) { in.Usual = calls(0, 1000) }, false, false},
		"it was accepted":      {func(in *Input) { in.Comparison.Accepted = []string{"not-found"} }, false, false},
		"for its route":        {func(in *Input) { in.Comparison.Accepted = []string{"not-found:GET /wp-login.php"} }, false, false},
		"the canary fixes it":  {func(in *Input) { in.Traffic.CanaryCalls = observe(70, 0, 0) }, false, false},
		"or most of it":        {func(in *Input) { in.Traffic.StableCalls = observe(70, 0, 80) }, false, false},
		"in the last rollout":  {func(in *Input) { in.FirstStepStarted = now }, false, false},
		"it has just begun":    {func(in *Input) { in.Traffic.StableCalls = slices.Concat(observe(70, 20, 0), observe(20, 0, 90)) }, true, false},
		"it is over":           {func(in *Input) { in.Traffic.StableCalls = slices.Concat(observe(70, 15, 90), observe(15, 0, 0)) }, false, false},
		"it has just ended": {func(in *Input) {
			in.Traffic.StableCalls = slices.Concat(observe(70, 2, 100), observe(2, 0, 0))
			in.Traffic.CanaryCalls = in.Traffic.StableCalls
		}, true, false},
		"more pollers":     {func(in *Input) { in.observeSharedFault(50, denied) }, false, false},
		"users are denied": {func(in *Input) { in.observeSharedFault(50, denied, onWorkingRoute) }, true, true},
		"a quiet site": {func(in *Input) {
			in.FirstStepStarted = now.Add(-time.Hour)
			for _, call := range in.Traffic.StableCalls {
				call.Second -= 30 * (now.Unix() - call.Second - 1)
			}
		}, true, true},
		"the traffic has stopped": {func(in *Input) {
			in.FirstStepStarted = now.Add(-time.Hour)
			in.Traffic.StableCalls = observe(900, 700, 30)
		}, false, false},
		"too many pauses": {func(in *Input) { in.Pause = &statev1.CanaryPause{Count: maxPauses} }, false, false},
		"lasting damage": {func(in *Input) {
			in.observeSharedFault(80, onWorkingRoute)
			in.Pause = unrelated
		}, true, false},
		"many scanners": {func(in *Input) {
			in.observeSharedFault(80)
			in.Pause = unrelated
		}, false, false},
	} {
		in := healthy(t, comparegate.Name, "")
		in.observeSharedFault(30)
		c.edit(in)
		next, _ := in.NextPause()
		if in.hasSharedFault() != c.holds || next.GetActive() != c.pauses {
			t.Errorf("%s: holds %t, pauses %t", name, in.hasSharedFault(), next.GetActive())
		}
	}
}

func TestEndOfAPause(t *testing.T) {
	for name, c := range map[string]struct {
		seconds       int64
		during        Observations
		reason        string // empty while it continues
		confirmations uint32
		unrelated     int
	}{
		"too early":                {10, observe(10, 0, 0, withoutCanary), "", 1, 0},
		"it stopped":               {30, observe(30, 0, 0, withoutCanary), "fell to 0 of 40", 2, 0},
		"it continued":             {30, observe(30, 0, 30, withoutCanary), "continued without v2", 0, 1},
		"it grew":                  {9, observe(9, 0, 80, withoutCanary), "not-found responses rose to", 0, 0},
		"stable is overloaded":     {9, observe(9, 0, 60, withoutCanary, onWorkingRoute, showing(StoredSymptom(classify.Failure))), "failures rose to", 0, 0},
		"links are still followed": {9, slices.Concat(observe(9, 4, 100, withoutCanary), observe(4, 0, 0, withoutCanary)), "", 1, 0},
		"no traffic yet":           {200, nil, "", 1, 0},
		"no traffic":               {301, nil, "is unknown", 0, 0},
		"the clock steps":          {-60, nil, "is unknown", 0, 0},
	} {
		in := healthy(t, comparegate.Name, "")
		in.observeSharedFault(30)
		in.Traffic.StableCalls = slices.Concat(observe(c.seconds+70, c.seconds, 30), c.during)
		in.Pause = &statev1.CanaryPause{Symptom: "not-found", Active: true, ChangedUnix: now.Unix() - c.seconds, Confirmations: 1}
		next, reason := in.NextPause()
		if next.Active != (c.reason == "") || !strings.Contains(reason, c.reason) {
			t.Errorf("%s: got %v: %s", name, next, reason)
		}
		if next.Confirmations != c.confirmations || len(next.Unrelated) != c.unrelated {
			t.Errorf("%s: got %v", name, next)
		}
	}
}

func TestASymptomThatDoesNotReturnIsForgotten(t *testing.T) {
	for seconds, want := range map[int64]uint32{70: 1, 130: 0} {
		in := healthy(t, comparegate.Name, "")
		in.observeSharedFault(0)
		in.Traffic.StableCalls = observe(seconds, 0, 0)
		in.Pause = &statev1.CanaryPause{Symptom: "not-found", ChangedUnix: now.Unix() - seconds, Confirmations: 1}
		if next, _ := in.NextPause(); next.Confirmations != want || in.hasSharedFault() != (want > 0) {
			t.Errorf("after %d s: got %v", seconds, next)
		}
	}
}

func TestNewSymptomAfterThePromotion(t *testing.T) {
	rare := usualWith(classify.NotFound, 2)
	indexPages := observe(30, 0, 70, onWorkingRoute, showing(StoredIndexPage))
	busy := usualWith(classify.NotFound, 0)
	busy.Sampled = 100
	callstats.AddSymptom(busy, StoredIndexPage, 70)
	taking := func(ms uint32) func(*statev1.Observation) {
		return func(call *statev1.Observation) { call.LatencyMs = ms }
	}
	for name, c := range map[string]struct {
		calls    Observations
		usual    *statev1.Histogram
		accepted []string
		was      string
		want     string // its beginning
	}{
		"healthy":                 {calls: observe(30, 0, 0), usual: rare},
		"every page is missing":   {calls: observe(30, 0, 100, onWorkingRoute), usual: rare, want: "not-found responses in 21 of 21 requests, against 2%"},
		"for the only client":     {calls: observe(30, 0, 100, onWorkingRoute, oneAddress), usual: rare, want: "not-found"},
		"a scanner alone":         {calls: observe(30, 0, 100, oneScanner), usual: rare},
		"a scanner of real pages": {calls: observe(30, 0, 60, onWorkingRoute, oneScanner), usual: rare},
		"it was usual":            {calls: observe(30, 0, 100, onWorkingRoute), usual: usualWith(classify.NotFound, 40)},
		"it was accepted":         {calls: observe(30, 0, 100, onWorkingRoute), usual: rare, accepted: []string{"not-found"}},
		"scripts are now HTML":    {calls: indexPages, usual: rare, want: "not-found"},
		"as in the few samples":   {calls: indexPages, usual: busy},
		"nothing is usual":        {calls: observe(30, 0, 100, onWorkingRoute)},
		"three seconds":           {calls: observe(30, 0, 0, taking(3000)), usual: rare, want: "slow responses"},
		"a busy machine":          {calls: observe(30, 0, 0, taking(200)), usual: rare},
		"its callers gave up":     {calls: observe(2, 0, 0), usual: rare, was: "earlier", want: "earlier"},
		"it recovered":            {calls: observe(30, 0, 0), usual: rare, was: "earlier"},
	} {
		got := NewSymptom(&statev1.Window{Observations: c.calls, WorkingRoutes: []uint32{workingRoute}}, c.usual, c.accepted, c.was)
		if !strings.HasPrefix(got, c.want) || (got == "") != (c.want == "") {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}

// provenWhileFailing gives each variant a percentage of failures, which a pause has not stopped. The edits apply to stable.
func provenWhileFailing(canary, stable int, edits ...func(*statev1.Observation)) func(*Input) {
	return func(in *Input) {
		in.Comparison.Concern = comparison.Proven
		in.observeSharedFault(0)
		fails := showing(StoredSymptom(classify.Failure))
		in.Traffic.CanaryCalls = observe(70, 0, canary, fails, onWorkingRoute)
		in.Traffic.StableCalls = observe(70, 0, stable, append(edits, fails)...)
		in.Pause = &statev1.CanaryPause{Unrelated: []string{classify.Failure.String()}}
	}
}
