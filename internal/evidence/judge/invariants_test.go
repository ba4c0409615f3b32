package judge

import (
	"slices"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The invariants about moving traffic are tested with real proxies, in package verdictsim.

const seeds = 40

func TestSameEvidenceGivesTheSameResultInEveryPhase(t *testing.T) {
	for seed := range uint64(seeds) {
		var status int
		run := func(promoted bool) (Level, int) {
			s := newSite(seed)
			s.promoted = promoted
			status = s.anyError()
			share := s.random.Float64()
			return s.saves(60, 1+s.random.Uint32N(8), func(_ uint32, old bool) int { return errorIf(!old && s.random.Float64() < share, status) })
		}
		before, failuresBefore := run(false)
		after, failuresAfter := run(true)
		// Before the promotion, one client's server errors are enough.
		sooner := status >= 500 && before == Proven && failuresBefore < failuresAfter
		if !sooner && (before != after || failuresBefore != failuresAfter) {
			t.Errorf("seed %d: level %d after %d failures in the steps, and %d after %d later", seed, before, failuresBefore, after, failuresAfter)
		}
	}
}

func TestNoSuccessIsPermanent(t *testing.T) {
	var costs []int
	for seed := range uint64(seeds) {
		s := newSite(seed)
		users := 4 + s.random.Uint32N(16)
		s.saves(s.random.IntN(500), users, brokenWith(200))
		level, failures := s.saves(100, users, brokenWith(s.anyError()))
		if level != Proven || s.worst().Name == "" {
			t.Errorf("seed %d: got level %d for %q", seed, level, s.worst().Subject())
		}
		costs = append(costs, failures)
	}
	slices.Sort(costs)
	if costs[seeds/2] > 17 {
		t.Errorf("want a median of at most 17 failures, with the retries, got %v", costs)
	}
}

func TestOneClientProvesOnlyServerErrorsBeforeThePromotion(t *testing.T) {
	proofs := 0
	for seed := range uint64(seeds) {
		s := newSite(seed)
		s.promoted = seed%2 == 0
		// User 0 also uses nine new cookies.
		s.identify = func(sample *donav1.CallSample) {
			if sample.Visitor > 1 && sample.Visitor <= 10 {
				sample.Network, sample.Standing = 1000, standingNew
			}
		}
		status := s.anyError()
		level, _ := s.saves(80, 1+s.random.Uint32N(14), func(client uint32, old bool) int { return errorIf(client < 10 && !old, status) })
		mayProve := !s.promoted && status >= 500
		if !mayProve && level > Suspected {
			t.Errorf("seed %d: got level %d for status %d", seed, level, status)
		}
		if level == Proven {
			proofs++
		}
	}
	if proofs < 5 { // in the others, the user may have too few requests
		t.Errorf("got %d proofs", proofs)
	}
}

func TestAPageFromTheOldVersionMakesNobodyReturning(t *testing.T) {
	s, seen := newSite(1), map[uint32]bool{}
	s.identify = func(sample *donav1.CallSample) {
		sample.Network = 1000
		if !seen[sample.Visitor] {
			sample.Standing = standingNew
		}
		seen[sample.Visitor] = true
	}
	if level, _ := s.saves(300, 5, brokenWith(500)); level != Suspected {
		t.Errorf("got level %d", level)
	}
}

func TestWhoCanProveAFault(t *testing.T) {
	only := func(sample *donav1.CallSample) { sample.Standing = donav1.ClientStanding_CLIENT_STANDING_ONLY }
	stranger := func(sample *donav1.CallSample) { sample.Standing = standingNew }
	unknown := func(sample *donav1.CallSample) { sample.Standing = donav1.ClientStanding_CLIENT_STANDING_UNKNOWN }
	service := func(sample *donav1.CallSample) { sample.Visitor, sample.Network = 0, 0 }
	unrepeatable := func(sample *donav1.CallSample) { sample.Uncounted = true }
	for name, c := range map[string]struct {
		identify      func(*donav1.CallSample)
		users         uint32
		status        int
		before, after Level // the promotion
	}{
		"the only user's errors":        {only, 1, 500, Proven, Proven},
		"the only user's refusals":      {only, 1, 403, Suspected, Suspected},
		"strangers' errors":             {stranger, 6, 500, Proven, Proven},
		"strangers' refusals":           {stranger, 6, 403, Proven, 0},
		"one stranger's refusals":       {stranger, 1, 403, 0, 0},
		"refusals of unknown clients":   {unknown, 6, 403, Proven, Suspected},
		"another service's errors":      {service, 1, 500, Proven, Proven},
		"another service's refusals":    {service, 1, 403, Proven, Suspected},
		"server actions of an old page": {unrepeatable, 6, 404, Suspected, Suspected},
		"a rate limit":                  {nil, 6, 429, 0, 0},
	} {
		for seed := range uint64(6) {
			s, want := newSite(seed), c.before
			s.identify, s.promoted = c.identify, seed%2 == 0
			if s.promoted {
				want = c.after
			}
			if got, _ := s.saves(60, c.users, brokenWith(c.status)); got != want {
				t.Errorf("%s, seed %d: got level %d, want %d", name, seed, got, want)
			}
		}
	}
}

func TestThePastIsNoControl(t *testing.T) {
	for seed := range uint64(seeds) {
		s := newSite(seed)
		status := s.anyError()
		// The outage ends before the retries, and returns after them.
		for _, phase := range []struct {
			to     uint8
			status int
		}{{onNew, status}, {fromTest, 200}, {onNew, status}} {
			for range 20 + s.random.IntN(30) {
				s.send(phase.to, s.random.Uint32N(8), save, phase.status)
			}
		}
		if level := s.worst().Level; level != Corroborated {
			t.Errorf("seed %d: got level %d", seed, level)
		}
	}
}

func TestUnreliableDependencyRarelyProvesAnything(t *testing.T) {
	const releases = 300
	proven := 0
	for seed := range uint64(releases) {
		s := newSite(seed)
		rate := []float64{0.1, 0.3, 0.5, 0.7, 0.9}[seed%5]
		if level, _ := s.saves(80, 8, func(uint32, bool) int { return errorIf(s.random.Float64() < rate, 500) }); level == Proven {
			proven++
		}
	}
	if proven > releases/100 {
		t.Errorf("%d of %d releases were rolled back", proven, releases)
	}
}

func TestLateReportsProveNothing(t *testing.T) {
	s := newSite(1)
	outage := s.now
	for client := range uint32(40) {
		s.send(fromTest, client%8, save, 200)
		timeout := s.outcome(onNew, client%8, save, 500)
		timeout.Latency = s.now.Sub(outage) + time.Duration(client)*time.Second
		s.Add(timeout)
	}
	if level := s.worst().Level; level != Corroborated {
		t.Errorf("got level %d", level)
	}
}

func TestATestEndsByItself(t *testing.T) {
	s := newSite(1)
	for attempt := range uint32(12) {
		s.send(onNew, attempt/2, save, 500)
	}
	if f := s.worst(); f.Test(s.now, true) == nil || f.Test(s.now.Add(2*testPeriod), true) != nil {
		t.Errorf("want a test for at most %s, got one until %s", 2*testPeriod, f.TestUntil)
	}
	s.send(fromTest, 4, save, 500)
	s.send(fromTest, 5, save, 500)
	if f := s.worst(); f.Level < Suspected || f.Test(s.now, true) != nil {
		t.Errorf("after the old version has failed too, want only a warning, got %+v", f)
	}
}
