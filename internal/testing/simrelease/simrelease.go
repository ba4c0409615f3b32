// Package simrelease tests an example of an analysis plugin as advice. It calls the plugin as often
// as a live rollout does, for healthy and bad versions at a low and a high rate.
package simrelease

import (
	"math/rand/v2"
	"testing"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/plugins/plugintest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	stepSeconds          = 20
	backgroundErrors     = 0.02
	errorsOfBadVersion   = 0.2
	errorLimit           = 0.05
	lowRate, highRate    = 6, 200 // requests a second
	releasesOfEachSample = 100
)

// Check requires that a plugin with the limit 0.05 rolls back at most one of 100 healthy versions,
// and at least 95 of 100 bad ones.
func Check(t *testing.T, plugin plugintest.Target) {
	t.Helper()
	for _, perSecond := range []int{lowRate, highRate} {
		healthy := rollbacks(t, plugin, perSecond, backgroundErrors)
		bad := rollbacks(t, plugin, perSecond, errorsOfBadVersion)
		t.Logf("%d requests/s: rolled back %d healthy and %d bad versions of %d", perSecond, healthy, bad, releasesOfEachSample)
		if healthy > 1 || bad < 95 {
			t.Errorf("the plugin gives bad advice at %d requests/s", perSecond)
		}
	}
}

func rollbacks(t *testing.T, plugin plugintest.Target, perSecond int, canaryErrors float64) (count int) {
	t.Helper()
	random, records := rand.New(rand.NewPCG(1, 2)), new(pluginv1.RolloutRecords)
	for range releasesOfEachSample {
		records.Rollouts = append(records.Rollouts, release(random, perSecond, canaryErrors))
	}
	query := &donav1.AnalysisQuery{Name: "errors", MaxValue: errorLimit, TimeoutMs: 60_000}
	results, err := plugintest.Replay(t.Context(), plugin, query, records)
	if err != nil {
		t.Fatal(err)
	}
	for _, r := range results {
		switch r.Verdict {
		case donav1.Verdict_VERDICT_BREACH:
			count++
		case donav1.Verdict_VERDICT_UNSPECIFIED:
			t.Fatal(r.Detail)
		}
	}
	return count
}

// release records each second of a rollout as a step of its own, which the replay then evaluates.
// It leaves out the seconds without a new error, in which no rate can rise.
func release(random *rand.Rand, perSecond int, canaryErrors float64) *pluginv1.RolloutRecord {
	record := new(pluginv1.RolloutRecord)
	for step, percent := range []uint32{5, 25, 50, 100} {
		req := &pluginv1.EvaluateRequest{
			Service: "web", CanaryVariant: "v2", StableVariant: "v1", StepIndex: uint32(step), StepPercent: percent,
			Canary: new(pluginv1.Window), Stable: new(pluginv1.Window), StepStartedAt: timestamppb.Now(), ReplayUntil: timestamppb.Now(),
		}
		for second := range stepSeconds {
			before := req.Canary.Errors
			for range perSecond {
				window, errors := req.Stable, backgroundErrors
				if random.Uint32N(100) < percent {
					window, errors = req.Canary, canaryErrors
				}
				window.Requests++
				if random.Float64() < errors {
					window.Errors++
				}
			}
			if req.Canary.Errors > before || second == stepSeconds-1 {
				record.Steps = append(record.Steps, &pluginv1.StepRecord{Request: proto.CloneOf(req)})
			}
		}
	}
	return record
}
