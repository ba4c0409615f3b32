package verdictsim

import (
	"math"
	"math/rand/v2"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// fleet is enough SDK clients to make the host delay their reports.
type fleet struct {
	*host
	callers      []*dona.Service
	random       *rand.Rand
	broken       string // the variant that fails a third of its calls
	firstFailure time.Time
}

const (
	fleetSize = 140
	fleetRate = 400 // calls per second
)

func withFleet(t *testing.T, test func(*fleet), options ...dona.Option) {
	if testing.Short() {
		t.Skip("simulates many clients")
	}
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{host: newHost(t, nil, analyzer{}), random: rand.New(rand.NewPCG(1, 2))}
		weights := &donav1.SetWeightsRequest{Service: web, Shares: []*donav1.VariantShare{{Variant: stable, BasisPoints: 10_000}}}
		must(t, f.rollouts.SetWeights(t.Context(), "test", weights, func(store.ReadTx) error { return nil }))
		for range fleetSize {
			client, err := dona.Dial(t.Context(), "host:1", append(options, dona.WithDialer(f.dial), dona.WithoutCache())...)
			must(t, err)
			t.Cleanup(func() { _ = client.Close() })
			must(t, client.Service(web).Ready(t.Context()))
			f.callers = append(f.callers, client.Service(web))
			time.Sleep(time.Second / fleetSize)
		}
		f.run(10 * time.Second)
		test(f)
	})
}

// run makes calls, most of them from the first callers, and returns the reports per caller.
func (f *fleet) run(d time.Duration) (reports float64) {
	before := f.batches.Load()
	for range d * fleetRate / time.Second {
		caller := f.callers[int(fleetSize*math.Pow(f.random.Float64(), 2))]
		pick, err := caller.Pick(f.t.Context(), dona.Request{})
		must(f.t, err)
		outcome := dona.Outcome{Success: pick.Endpoint.Variant != f.broken || f.random.IntN(3) > 0, Latency: 5 * time.Millisecond}
		if f.random.IntN(10) == 0 {
			outcome.Latency *= 8
		}
		if !outcome.Success && f.firstFailure.IsZero() {
			f.firstFailure = time.Now()
		}
		pick.Done(outcome)
		time.Sleep(time.Second / fleetRate)
	}
	return float64(f.batches.Load()-before) / fleetSize
}

func (f *fleet) expectDelays(want bool, when string) {
	f.t.Helper()
	f.run(5 * time.Second)
	if n := f.run(15 * time.Second); want && n > 1.5 || !want && n < 6 {
		f.t.Fatalf("%s, a caller sent %.1f reports in 15 s", when, n)
	}
}

func (f *fleet) runUntil(event rollout.Event) {
	for deadline := time.Now().Add(10 * time.Minute); f.count(event) == 0; f.run(50 * time.Millisecond) {
		if time.Now().After(deadline) {
			f.t.Fatalf("no event %v: %v", event, f.detail().Status)
		}
	}
}

func TestFleetReportsAsOftenAsRequired(t *testing.T) {
	withFleet(t, func(f *fleet) {
		t := f.t
		f.expectDelays(true, "without a rollout")
		spec := defaultRollout(comparegate.Name)
		spec.StepSeconds, spec.StandbySeconds = 10, new(uint32(30))
		must(t, f.rollouts.Start(t.Context(), "test", spec))
		f.expectDelays(false, "during a rollout")
		f.runUntil(rollout.Promote)
		f.expectDelays(false, "during the standby time")
		f.run(15 * time.Second)
		f.expectDelays(true, "after the standby time")
		must(t, f.plane.SetPolicy(t.Context(), "test", &donav1.SetServicePolicyRequest{Service: web, AuditPerBatch: new(true)}, nil, nil))
		f.expectDelays(false, "with an audit entry per batch")
	})
}

func TestDelayedReportsKeepTheStatistics(t *testing.T) {
	withFleet(t, func(f *fleet) {
		f.run(95 * time.Second)
		for range 15 {
			f.run(time.Second)
			var stats []*donav1.VariantStats
			must(f.t, f.store.View(f.t.Context(), func(tx store.ReadTx) (err error) {
				stats, err = f.rollouts.Stats(tx, web, time.Now())
				return err
			}))
			near := func(got uint64, want float64) bool { return math.Abs(float64(got)/want-1) < 0.15 }
			if s := stats[0]; !near(s.Requests, 60*fleetRate) || !near(s.P50Us, 5000) || !near(s.P99Us, 40_000) {
				f.t.Errorf("got %v, want %d requests, a median of 5 ms and a p99 of 40 ms", s, 60*fleetRate)
			}
		}
	})
}

func TestDelayedFleetRollsBackAsSoon(t *testing.T) {
	rollback := func(delays bool, options ...dona.Option) (took time.Duration) {
		withFleet(t, func(f *fleet) {
			f.expectDelays(delays, "before the rollout")
			for reported := 0.0; reported < 1; { // until the next slot is furthest away
				reported += f.run(time.Second)
			}
			f.run(3 * time.Second)
			f.broken = canary
			must(f.t, f.rollouts.Start(f.t.Context(), "test", defaultRollout(comparegate.Name)))
			f.runUntil(rollout.Rollback)
			took = time.Since(f.firstFailure)
		}, options...)
		return took
	}
	// Picks are random, and so is the time that the evidence takes.
	fixed := dona.WithReportInterval(time.Second)
	delayed, prompt := min(rollback(true), rollback(true), rollback(true)), max(rollback(false, fixed), rollback(false, fixed))
	if delayed > prompt+time.Second { // the controller's tick
		t.Errorf("the rollback took %v, and %v without delays", delayed, prompt)
	}
}
