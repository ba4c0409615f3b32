package callcounts

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// LoadTraffic reads the evidence of a rollout's current step.
func LoadTraffic(tx store.ReadTx, service string, r *statev1.Rollout, counts *statev1.StepCounts, wall time.Time) (verdict.Traffic, error) {
	sinceWarmup := wall.UnixMilli() - counts.GetWarmupEndUnixMs()
	t := verdict.Traffic{
		Step:               verdict.Sample{Canary: counts.GetCanary(), Stable: counts.GetStable()},
		Late:               verdict.Sample{Canary: counts.GetLateCanary(), Stable: counts.GetLateStable()},
		EarlierStable:      counts.GetEarlierStable(),
		Callers:            counts.GetCallers(),
		Endpoints:          counts.GetEndpoints(),
		Routes:             counts.GetRoutes(),
		PagesWithoutSticky: counts.GetPagesWithoutSticky(),
		WarmupLeft:         units.Millis(uint64(max(0, -sinceWarmup))),
		WarmupEnd:          counts.GetWarmupEndUnixMs() / 1000,
	}
	canary, stable := r.GetSpec().GetCanaryVariant(), r.GetSpec().GetStableVariant()
	if _, err := tx.GetMany(WindowKey(service, canary), WindowKey(service, stable), OpenKey(service)); err != nil {
		return t, err // prefetch, for one round trip
	}
	canaryWindow, canaryErr := LoadWindow(tx, service, canary)
	stableWindow, stableErr := LoadWindow(tx, service, stable)
	if err := cmp.Or(canaryErr, stableErr); err != nil {
		return t, err
	}
	last := func(seconds int64) verdict.Sample {
		after := max(wall.Unix()-seconds, r.GetStepStartedUnixMs()/1000, counts.GetWarmupEndUnixMs()/1000)
		return verdict.Sample{Canary: callstats.SumAfter(canaryWindow, after), Stable: callstats.SumAfter(stableWindow, after)}
	}
	t.Last3, t.Last10, t.Last60 = last(3), last(10), last(WindowSeconds)
	usual := cmp.Or(r.GetUsual(), stableWindow.GetEarlier())
	t.CanaryRecent = verdict.FailuresAfter(canaryWindow, wall.Unix()-WindowSeconds, usual)
	t.StableRecent = verdict.FailuresAfter(stableWindow, wall.Unix()-WindowSeconds, usual)
	t.Second, t.CanarySeconds, t.StableSeconds = wall.Unix(), canaryWindow.Buckets, stableWindow.Buckets
	t.CanaryCalls, t.StableCalls = canaryWindow.Observations, stableWindow.Observations
	t.WorkingRoutes = slices.Concat(canaryWindow.WorkingRoutes, stableWindow.WorkingRoutes)

	reports, err := loadOpen(tx, service)
	// A call from before the rollout may belong to a previous build of the canary.
	age := uint64(max(0, units.ToMS(tx.Now())-r.GetCreatedMs()))
	for _, report := range reports {
		for _, call := range report.GetCalls() {
			switch {
			case call.GetVariant() == stable:
				t.StableOpen = append(t.StableOpen, call)
			case call.GetVariant() == canary && call.GetWaitingMs() <= age:
				call.WaitingMs = min(call.WaitingMs, uint64(max(0, sinceWarmup)))
				t.CanaryOpen = append(t.CanaryOpen, call)
				if caller, _, named := strings.Cut(report.GetReporter(), "/"); named && !call.GetStreaming() {
					t.Callers = addCaller(t.Callers, &statev1.CallerCounts{Caller: caller, Unanswered: uint64(call.GetCount())})
				}
			}
		}
	}
	return t, err
}
