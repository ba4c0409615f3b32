package main

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/builtin/analysis/sequential"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// routeRates has the requests per second of 16 declared routes, 100 in all.
var routeRates = []int{2, 2, 2, 2, 3, 3, 3, 4, 4, 5, 5, 7, 9, 12, 15, 22}

const (
	backgroundErrors = 0.01
	simulatedSeconds = 3600 // a rollout that takes longer is undecided
	simulationSeed   = 1
)

// routeScenario sets the first route's error rates. The others fail at backgroundErrors.
type routeScenario struct {
	name           string
	canary, stable float64
	runs           uint64
}

func rolloutJob() ([]row, string, error) {
	var b strings.Builder
	b.WriteString("| route with 2% of the traffic | rollouts | rolled back | undecided | seconds to the verdict, p50 / p99 |\n" + strings.Repeat("|---", 5) + "|\n")
	for _, s := range []routeScenario{
		{"always fails on the canary", 1, backgroundErrors, 1000},
		{"healthy", backgroundErrors, backgroundErrors, 3000},
		{"fails half of its calls on both variants", 0.5, 0.5, 300},
	} {
		ends, times := map[rollout.Phase]int{}, []int{}
		for i := range s.runs {
			end, seconds, err := s.run(rand.New(rand.NewPCG(simulationSeed, i)))
			if err != nil {
				return nil, "", err
			}
			ends[end]++
			times = append(times, seconds)
		}
		fmt.Fprintf(&b, "| %s | %d | %d (%.2f%%) | %d | %s |\n", s.name, s.runs, ends[rollout.RolledBack],
			100*float64(ends[rollout.RolledBack])/float64(s.runs), ends[rollout.Holding], medianAndTail(times))
	}
	b.WriteString("\nThese rollouts run on the controller and an in-memory store, with the default steps, the sequential gate, a limit of 5%, " +
		"100 requests/s and 16 declared routes. Other calls fail at 1% on both variants.\n")
	return nil, b.String(), nil
}

func medianAndTail(values []int) string {
	if len(values) == 0 {
		return "none"
	}
	slices.Sort(values)
	return fmt.Sprintf("%d / %d", values[len(values)/2], values[len(values)*99/100])
}

// sequentialAnalyzer is the sequential plugin without its process.
type sequentialAnalyzer struct{}

func (sequentialAnalyzer) Validate(context.Context, string, *structpb.Struct) (bool, error) {
	return true, nil
}

func (sequentialAnalyzer) Evaluate(_ context.Context, _ string, req *pluginv1.EvaluateRequest) (rollout.Measurement, error) {
	reply := sequential.Evaluate(sequential.Config{Limit: req.GetQuery().GetConfig().GetFields()["limit"].GetNumberValue()}, req)
	return rollout.Measurement{Verdict: rollout.Verdict(reply.Verdict), State: reply.State}, nil
}

// run simulates one rollout in virtual time. It returns Holding if the rollout did not end.
func (s routeScenario) run(random *rand.Rand) (end rollout.Phase, seconds int, err error) {
	const name = "shop"
	ctx, start := context.Background(), time.Unix(1e9, 0)
	var elapsed atomic.Int64
	now := func() time.Time { return start.Add(time.Duration(elapsed.Load())) }
	st := embedded.OpenMemory(embedded.Options{Clock: now})
	defer st.Close()
	log := audit.New("example.org")
	plane := service.New(st, log, "simulated")
	c := rollout.New(rollout.Options{Store: st, Service: plane, Audit: log, Analyzer: sequentialAnalyzer{}, HostID: "simulated", WallClock: now,
		Ended: func(_ store.Tx, _ string, e rollout.End) error { end = e.Phase; return nil }})
	req := &donav1.StartRolloutRequest{
		Service: name, CanaryVariant: "v2", StableVariant: "v1", Steps: []uint32{5, 25, 50, 100}, StepSeconds: 30, MaxErrorPercent: 5, MinRequests: 20,
		Analysis: []*donav1.AnalysisQuery{{Name: "errors", Provider: sequential.Name, NoMaxValue: true}},
	}
	for i := range routeRates {
		req.Routes = append(req.Routes, &donav1.Route{Name: fmt.Sprint("r", i), PathPrefix: fmt.Sprint("/r", i)})
	}
	register := func(tx store.Tx, variant string) error {
		return plane.Registered(tx, &statev1.Lease{Scope: name, Id: variant}, nil, &donav1.EndpointHeartbeat{EndpointId: variant, Address: "127.0.0.1:1", Variant: variant, Region: "eu"})
	}
	if err = st.Update(ctx, store.Soft, func(tx store.Tx) error { return cmp.Or(register(tx, "v1"), register(tx, "v2")) }); err == nil {
		err = c.Start(ctx, "bench", req)
	}
	stopped, stop := context.WithCancel(ctx)
	stop()
	var unreported []*donav1.CallOutcome
	for ; err == nil && end == 0 && seconds < simulatedSeconds; seconds++ {
		c.Tick(ctx)
		err = cmp.Or(c.Run(stopped), // only waits for the evaluation that Tick started
			st.Update(ctx, store.Soft, func(tx store.Tx) error {
				weights, version, err := plane.Weights(tx, name)
				calls := unreported
				unreported = s.calls(random, req.Routes, int(weights.Weights[0].Weight), version, now())
				return cmp.Or(err, c.Report(tx, name, calls, now()))
			}))
		elapsed.Add(int64(time.Second))
	}
	return cmp.Or(end, rollout.Holding), seconds, err
}

// calls returns one second of traffic.
func (s routeScenario) calls(random *rand.Rand, routes []*donav1.Route, percent int, version uint64, now time.Time) (calls []*donav1.CallOutcome) {
	for i, n := range routeRates {
		rates := [2]float64{backgroundErrors, backgroundErrors}
		if i == 0 {
			rates = [2]float64{s.stable, s.canary}
		}
		var counts [2][2]uint32 // by variant, then successes and failures
		for range n {
			variant, outcome := 0, 0
			if random.IntN(100) < percent {
				variant = 1
			}
			if random.Float64() < rates[variant] {
				outcome = 1
			}
			counts[variant][outcome]++
		}
		for variant, name := range []string{"v1", "v2"} {
			for outcome, count := range counts[variant] {
				if count > 0 {
					calls = append(calls, &donav1.CallOutcome{Variant: name, Route: routes[i].Name, Success: outcome == 0, Count: count, ConfigVersion: version, UnixMs: now.UnixMilli()})
				}
			}
		}
	}
	return calls
}
