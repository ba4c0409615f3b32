package main

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/builtin/analysis/sequential"
	"github.com/dodona-project/dodona/host/rollout"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	simulatedRollouts = 5_000
	simulatedSeconds  = 3600 // a rollout that takes longer is undecided
	simulationSeed    = 1
)

// simulation is one row of the table: rollouts with the CLI's default steps, decided
// by the host's state machine and the sequential provider.
type simulation struct {
	gate       string
	limit, rps uint32 // error limit in percent; requests per second to the service
}

type simulated struct {
	ends              map[rollout.Phase]int
	failures, seconds []int // of those rolled back; of those promoted
}

func rolloutJob() ([]row, string, error) {
	var b strings.Builder
	b.WriteString("| gate | limit | requests/s | false rollbacks at half the limit | false promotions at twice the limit | undecided | " +
		"failed requests before rollback, at twice the limit | failed requests before rollback, all calls failing | seconds to promote, at half the limit |\n" + strings.Repeat("|---", 9) + "|\n")
	for _, s := range []simulation{{"threshold", 5, 100}, {sequential.Name, 5, 100}, {"threshold", 1, 1000}, {sequential.Name, 1, 1000}} {
		limit := float64(s.limit) / 100
		good, bad, dead := s.repeat(limit/2), s.repeat(2*limit), s.repeat(1)
		share := func(n int) string { return fmt.Sprintf("%.2f%%", 100*float64(n)/simulatedRollouts) }
		fmt.Fprintf(&b, "| %s | %d%% | %d | %s | %s | %d | %s | %s | %s |\n", s.gate, s.limit, s.rps,
			share(good.ends[rollout.RolledBack]), share(bad.ends[rollout.Promoted]), good.ends[rollout.Holding]+bad.ends[rollout.Holding],
			medianAndTail(bad.failures), medianAndTail(dead.failures), medianAndTail(good.seconds))
	}
	fmt.Fprintf(&b, "\nEach cell covers %d rollouts (seed %d) with steps of 5, 25, 50 and 100%% for 30 s each, independent failures, "+
		"one evaluation per second and one second of reporting delay. Pairs are the median and the 99th percentile. "+
		"The goal for the sequential gate is at most 0.1%% for both error rates.\n", simulatedRollouts, simulationSeed)
	routes, err := routeTable()
	return nil, b.String() + "\n" + routes, err
}

func medianAndTail(values []int) string {
	if len(values) == 0 {
		return "none"
	}
	slices.Sort(values)
	return fmt.Sprintf("%d / %d", values[len(values)/2], values[len(values)*99/100])
}

func (s simulation) repeat(errorRate float64) simulated {
	out := simulated{ends: map[rollout.Phase]int{}}
	for i := range uint64(simulatedRollouts) {
		end, failures, seconds := s.run(rand.New(rand.NewPCG(simulationSeed, i)), errorRate)
		switch out.ends[end]++; end {
		case rollout.RolledBack:
			out.failures = append(out.failures, failures)
		case rollout.Promoted:
			out.seconds = append(out.seconds, seconds)
		}
	}
	return out
}

// run simulates one rollout. It returns Holding if the rollout did not end.
func (s simulation) run(random *rand.Rand, errorRate float64) (end rollout.Phase, failures, seconds int) {
	now := time.Unix(1e9, 0)
	state := rollout.State{ID: "simulated", Phase: rollout.Progressing, StepStarted: now, LastTick: now, Plan: rollout.Plan{
		Steps: []uint32{5, 25, 50, 100}, Dwell: 30 * time.Second,
		Gate: rollout.Gate{MaxErrorPercent: s.limit, MinRequests: 20, CountsOnly: s.gate == sequential.Name},
	}}
	if state.Plan.Gate.CountsOnly {
		state.Plan.Queries = []rollout.Query{{Provider: sequential.Name}}
	}
	var (
		unreported, late rollout.Counts
		totals           = []rollout.Counts{{}} // of the step, cumulative by second
		result           rollout.Result
	)
	last := func(n int) rollout.Sample {
		to, from := totals[len(totals)-1], totals[max(0, len(totals)-1-n)]
		return canarySample(rollout.Counts{Requests: to.Requests - from.Requests, Errors: to.Errors - from.Errors})
	}
	for seconds = 1; seconds <= simulatedSeconds; seconds++ {
		now = now.Add(time.Second)
		step := totals[len(totals)-1]
		step.Requests, step.Errors = step.Requests+unreported.Requests, step.Errors+unreported.Errors
		totals = append(totals, step)
		unreported = rollout.Counts{Requests: uint64(s.rps * state.Percent() / 100)}
		for range unreported.Requests {
			if random.Float64() < errorRate {
				unreported.Errors++
				failures++
			}
		}
		d := rollout.Step(state, rollout.Evidence{Endpoints: 1, Counts: step, Results: []rollout.Result{result}, Traffic: rollout.Traffic{
			Step: canarySample(step), Late: canarySample(late), Last3: last(3), Last10: last(10), Last60: last(60),
		}}, now)
		switch state = d.Next; {
		case !state.Phase.Live():
			return state.Phase, failures, seconds
		case d.NewStep:
			totals, late, unreported = totals[:1], unreported, rollout.Counts{}
		case state.Plan.Gate.CountsOnly: // as on the host, the next tick sees the result
			reply := sequential.Evaluate(sequential.Config{Limit: float64(s.limit)}, &pluginv1.EvaluateRequest{
				StepIndex: uint32(state.Step), State: result.Took.State,
				Canary: &pluginv1.Window{Requests: step.Requests + late.Requests, Errors: step.Errors + late.Errors},
			})
			result = rollout.Result{Rollout: state.ID, Step: state.Step, Began: now,
				Took: rollout.Measurement{Verdict: rollout.Verdict(reply.Verdict), State: reply.State}}
		}
	}
	return rollout.Holding, failures, seconds
}

func canarySample(c rollout.Counts) rollout.Sample {
	return rollout.Sample{Canary: &statev1.Histogram{Requests: c.Requests, Errors: c.Errors}}
}
