package verdict

import (
	"math/rand/v2"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// failingUsers gives each variant 40 requests from four users, of whom some fail every other one.
func failingUsers(onCanary, onStable int) func(*Input) {
	observe := func(failing int) (o Observations) {
		for i := range 40 {
			call := &statev1.Observation{Second: now.Unix() - 40 + int64(i), Client: uint32(1 + i%4), Compared: true}
			if i%4 < failing && i/4%2 == 0 {
				call.Symptom = StoredSymptom(classify.Failure)
			}
			o = append(o, call)
		}
		return o
	}
	return func(in *Input) {
		in.FirstStepStarted, in.Traffic.Second = now.Add(-time.Hour), now.Unix()
		in.Traffic.CanaryCalls, in.Traffic.StableCalls = observe(onCanary), observe(onStable)
	}
}

func TestFewErrorsDoNotExtendOwnSteps(t *testing.T) {
	for name, c := range map[string]struct {
		settings string
		gap      int // between the three failures, in seconds
		holds    bool
	}{
		"default steps":         {"", 6, true},
		"default steps, a blip": {"", 1, false},
		"own steps":             {"step_seconds:15", 6, false},
	} {
		in := healthy(t, comparegate.Name, c.settings)
		in.FirstStepStarted, in.Traffic.Second = now.Add(-time.Hour), now.Unix()
		for i := range 2*c.gap + 1 {
			call := &statev1.Observation{Second: now.Unix() - int64(2*c.gap-i), Client: uint32(1 + i), Compared: true}
			if i%c.gap == 0 {
				call.Symptom = StoredSymptom(classify.Failure)
			}
			in.Traffic.CanaryCalls = append(in.Traffic.CanaryCalls, call)
		}
		if got := in.describeFailures(); (got != "") != c.holds {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestSharedOutageDoesNotEndAHold(t *testing.T) {
	in := healthy(t, comparegate.Name, "")
	in.FirstStepStarted, in.Traffic.Second = now.Add(-time.Hour), now.Unix()
	for i := range int64(150) {
		observe := func(fails bool) *statev1.Observation {
			call := &statev1.Observation{Second: now.Unix() - 149 + i, Client: uint32(1 + i), Compared: true}
			if outage := i >= 81 && i < 120; fails || outage {
				call.Symptom = StoredSymptom(classify.Failure)
			}
			return call
		}
		in.Traffic.CanaryCalls = append(in.Traffic.CanaryCalls, observe(i%10 == 0))
		in.Traffic.StableCalls = append(in.Traffic.StableCalls, observe(false))
	}
	if got, want := in.describeFailures(), "9 of 81 sampled requests failed on v2, and 0 of 81 on v1; users affected: 9"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}

// abandoning has callers give up on all of the canary's calls, for a part of the latest seconds.
// Five healthy ones come before those.
func abandoning(seconds, stalled int) func(*Input) {
	return func(in *Input) {
		var all *statev1.Histogram
		for i := -5; i < seconds; i++ {
			second := calls(0, 50)
			if i >= 0 && i < stalled {
				second = &statev1.Histogram{}
				callstats.AddAbandoned(second, uint64(time.Second.Microseconds()), 50)
			}
			all = callstats.Sum(all, second)
			in.Traffic.CanarySeconds = append(in.Traffic.CanarySeconds, &statev1.Bucket{Second: now.Unix() - int64(seconds-i), Calls: second})
		}
		in.Traffic.Second = now.Unix()
		in.serve(all, calls(0, 1000))
	}
}

func TestCallsAbandonedInOneStallOnlyHold(t *testing.T) {
	for _, c := range []ruleCase{
		{"one stall", "", abandoning(20, 3), Missing, "abandoned"},
		{"it has just ended", "", abandoning(3, 3), Missing, "abandoned"},
		{"it lasts", "", abandoning(8, 8), Breach, "abandoned"},
		{"no call has worked since", "", func(in *Input) {
			abandoning(3, 3)(in)
			in.Traffic.Second += 10
		}, Breach, "abandoned"},
		{"an explicit limit", "max_error_percent:5", abandoning(20, 3), Breach, "abandoned"},
	} {
		t.Run(c.name, func(t *testing.T) {
			in := healthy(t, comparegate.Name, c.settings)
			c.edit(in)
			got, _ := in.unansweredCalls()
			c.expect(t, got)
		})
	}
}

// A promotedSite evaluates a successor every second, as the host does.
type promotedSite struct {
	Successor
	random  *rand.Rand
	now     time.Time
	changes int // of the result
}

func newPromotedSite(seed, oldFailed uint64) *promotedSite {
	standby := &statev1.VariantRecord{FailureLimit: minFailureLimit, Rates: &statev1.FailureRates{OldFailed: oldFailed, OldCalls: 500}}
	return &promotedSite{
		Successor: Successor{Standby: standby, Window: &statev1.Window{}, ByClient: true},
		random:    rand.New(rand.NewPCG(seed, 0)), now: now,
	}
}

// serve sends a number of calls each second from 20 clients, of which the first two are observed.
func (s *promotedSite) serve(d time.Duration, perSecond int, fails func(*statev1.Observation) bool) {
	for range d / time.Second {
		s.now = s.now.Add(time.Second)
		w, second := s.Window, &statev1.Histogram{}
		for i := range perSecond {
			call := &statev1.Observation{Second: s.now.Unix(), Client: 1 + s.random.Uint32N(20)}
			failed := fails(call)
			if failed {
				call.Symptom = StoredSymptom(classify.Failure)
			}
			callstats.Add(second, 1000, 1, !failed)
			if i < 2 {
				w.Observations = append(Observations(w.Observations).last(299), call)
			}
		}
		if perSecond > 0 {
			w.Buckets = append(w.Buckets[max(0, len(w.Buckets)-59):], &statev1.Bucket{Second: s.now.Unix(), Calls: second})
		}
		was := s.WasFailing
		s.Standby.Rates, s.WasFailing = s.Fails(s.now)
		if was != s.WasFailing {
			s.changes++
		}
	}
}

func (s *promotedSite) atRandom(share float64) func(*statev1.Observation) bool {
	return func(*statev1.Observation) bool { return s.random.Float64() < share }
}

func TestThinFailuresOfASuccessorWarnUntilTheyEnd(t *testing.T) {
	for _, perSecond := range []int{1, 50} {
		for seed := range uint64(3) {
			s := newPromotedSite(seed, 0)
			s.serve(10*time.Minute, perSecond, s.atRandom(0.1))
			rates := s.Standby.Rates
			if share := float64(rates.Failed) / float64(rates.Calls); !s.WasFailing || share < 0.05 {
				t.Errorf("%d a second, seed %d: got %v", perSecond, seed, rates)
			}
			s.serve(time.Hour, 0, nil)
			if !s.WasFailing {
				t.Error("a failing successor must recover by serving, and not by getting no calls")
			}
			s.serve(3*time.Minute, perSecond, s.atRandom(0))
			if s.changes != 2 {
				t.Errorf("%d a second, seed %d: the result changed %d times", perSecond, seed, s.changes)
			}
		}
	}
}

func TestTolerableFailuresOfASuccessor(t *testing.T) {
	oneClient := func(call *statev1.Observation) bool { return call.Client == 1 }
	for name, c := range map[string]struct {
		oldFailed uint64
		edit      func(*promotedSite) func(*statev1.Observation) bool
	}{
		"the usual one percent": {5, func(s *promotedSite) func(*statev1.Observation) bool { return s.atRandom(0.01) }},
		"one client":            {0, func(*promotedSite) func(*statev1.Observation) bool { return oneClient }},
		"within max_error": {0, func(s *promotedSite) func(*statev1.Observation) bool {
			s.ByClient, s.Standby.FailureLimit, s.Standby.Rates.ErrorLimit = false, 0.2, 0.2
			return s.atRandom(0.07)
		}},
		"an accepted route": {0, func(s *promotedSite) func(*statev1.Observation) bool {
			s.Accepted = []string{"failure:POST /save"}
			return func(call *statev1.Observation) bool {
				call.Accepted = s.random.Float64() < 0.4
				return call.Accepted
			}
		}},
	} {
		for _, perSecond := range []int{1, 50} {
			s := newPromotedSite(1, c.oldFailed)
			s.serve(5*time.Minute, perSecond, c.edit(s))
			if s.changes > 0 {
				t.Errorf("%s, %d a second: the result changed %d times", name, perSecond, s.changes)
			}
		}
	}
}

func TestOutageOfASuccessorIsForgottenSoon(t *testing.T) {
	s := newPromotedSite(1, 5)
	s.serve(time.Minute, 50, s.atRandom(0.01))
	s.serve(4*time.Second, 50, s.atRandom(1))
	if !s.WasFailing || s.Standby.Rates.BelowLimit {
		t.Errorf("got %v", s.Standby.Rates)
	}
	s.serve(5*time.Second, 50, s.atRandom(0.01))
	if s.WasFailing {
		t.Errorf("it still fails: %v", s.Standby.Rates)
	}
}
