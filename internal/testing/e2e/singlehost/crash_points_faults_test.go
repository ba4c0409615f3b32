//go:build faults

package singlehost

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// crashPoints lists where the host dies, and on which visits. A rollout transition
// passes all of them, and the fifth transition is the first rollback.
var crashPoints = []struct {
	name string
	hits []int
}{
	{"rollout.before-step", []int{1, 2, 3, 5}},
	{"rollout.inside-step", []int{1, 2, 3, 5}},
	{"rollout.after-step", []int{1, 2, 3, 5}},
	{"store.before-commit", []int{1, 2, 3, 5, 10, 25, 60, 120}}, // the first few occur during startup
	{"store.after-commit", []int{1, 2, 3, 5, 10, 25, 60, 120}},
	{"snapshot.before-publish", []int{1, 2, 5, 20}},
	{"snapshot.while-sending", []int{1, 7, 20, 60}},
}

// After a crash at any point, each action is stored with its audit entry or not at
// all, no transition is half applied, and a restart continues the work.
func TestCrashPoints(t *testing.T) {
	systest.Long(t)
	for _, point := range crashPoints {
		if systest.Repeat {
			gap := 7
			if strings.HasPrefix(point.name, "rollout.") {
				gap = 1 // transitions are about a second apart
			}
			for n := range 10 {
				point.hits = append(point.hits, 6+gap*n)
			}
		}
		for _, hit := range point.hits {
			t.Run(fmt.Sprintf("%s:%d", point.name, hit), func(t *testing.T) {
				t.Parallel()
				crashAndRecover(t, fmt.Sprintf("%s:%d", point.name, hit))
			})
		}
	}
}

func crashAndRecover(t *testing.T, point string) {
	h := systest.NewHost(t)
	h.CrashAt(point)
	h.Launch()
	tr := workload.StartTraffic(t, h, workload.Load{Endpoints: 3, Flags: 1, Watchers: 3})
	h.AwaitCrash()
	tr.Verify(ledger.Verify(t, h))
	h.Serve()
	tr.AwaitRollouts(2)
	tr.Watchers.AwaitEndpoints(t, 6)
	tr.Stop()
	h.Kill()
	tr.Verify(ledger.Verify(t, h))
}
