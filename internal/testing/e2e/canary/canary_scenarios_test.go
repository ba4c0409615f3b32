//go:build linux

package canary

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A scenario is one rollout.
type scenario struct {
	name string
	// rollback is part of the expected reason; empty if the canary must be promoted.
	rollback string
	flags    string
	steps    string // empty = 50,100
	canary   fault
	timeout  time.Duration // of each call; 0 = none
	interval time.Duration // between calls; 0 = 50 ms
	calls    []callKind    // made in turn; nil = plain calls
	before   func(*trial)  // before the rollout starts
	during   func(*trial)  // once the first step has started
}

// A fault runs before the nth response of a variant. flush sends the headers.
type fault func(ctx context.Context, n int64, flush func()) error

var errInjected = errors.New("injected failure")

func failing(context.Context, int64, func()) error { return errInjected }

func hanging(ctx context.Context, _ int64, _ func()) error {
	<-ctx.Done()
	return ctx.Err()
}

func stalling(ctx context.Context, n int64, flush func()) error {
	flush()
	return hanging(ctx, n, flush)
}

func delayed(d time.Duration, err error) fault {
	return func(ctx context.Context, _ int64, _ func()) error {
		return cmp.Or(backoff.Sleep(ctx, d), err)
	}
}

func every(period int64, f fault) fault {
	return func(ctx context.Context, n int64, flush func()) error {
		if n%period != 0 {
			return nil
		}
		return f(ctx, n, flush)
	}
}

// scenarios depend on what the caller observes, so each runs over every path.
var scenarios = []scenario{
	{name: "errors", rollback: "gate", canary: every(3, failing)},
	{name: "one bad replica", rollback: "fail", flags: "--gate sequential --max-error 15", before: func(t *trial) { t.serve("v2-b", failing) }},
	{name: "not found", rollback: "gate", flags: "--failure-status 4xx,NOT_FOUND", canary: delayed(0, errNotFound)},
	{name: "partial hang", rollback: "built-in", canary: every(2, hanging), timeout: 3 * time.Second},
	{name: "total hang", rollback: "built-in", canary: hanging, timeout: 3 * time.Second},
	{name: "hang without a deadline", rollback: "unanswered", flags: "--hang-after 8s", canary: every(3, hanging)},
	{name: "failures slower than the rollout", rollback: "gate", canary: every(3, delayed(12*time.Second, errInjected))},
	{name: "stalled body", rollback: "built-in", canary: stalling, timeout: 3 * time.Second},
	{name: "stalled body without a deadline", rollback: "unanswered", flags: "--hang-after 8s", canary: stalling},
	{name: "silent streams", rollback: "built-in", steps: "50:8s,100", canary: stalling, timeout: 3 * time.Second, calls: []callKind{stream}},
	{name: "closed port", rollback: "gate", before: func(t *trial) { t.canary.server.Close() }},
	{name: "failed handshake", rollback: "gate", before: func(t *trial) { t.canary.rejectTLS.Store(true) }},
	{name: "added latency", rollback: "latency", flags: "--max-latency 400ms", canary: delayed(time.Second, nil)},

	{name: "cancelling callers", calls: []callKind{plain, plain, cancelWaiting, plain, cancelReading}},
	{name: "malformed uploads", flags: "--max-error 0", calls: []callKind{plain, plain, malformed}},
	{name: "slower but within the limit", flags: "--max-latency 1m", canary: delayed(1500*time.Millisecond, nil)},
	{name: "long-lived streams", flags: "--hang-after 5s", calls: []callKind{stream}},
	{name: "graceful restarts", flags: "--max-error 0 --max-crashes 0", steps: "50:approve,100", during: func(t *trial) {
		for range 3 {
			t.canary.shutdown()
			t.canary = t.serve("v2", nil)
			time.Sleep(time.Second)
		}
		t.approve()
	}},
	{name: "shared outage", flags: "--compare-stable --max-error 20", steps: "50:approve,100", during: sharedOutage},
}

// hostScenarios test the host's decision, about calls that scenarios already makes over every
// path. Package rollout tests the same decisions in virtual time, so each runs over one path.
var hostScenarios = []scenario{
	{name: "errors, sequential gate", rollback: "fail", flags: "--gate sequential", canary: every(3, failing)},
	{name: "errors, compared", rollback: "worse than stable", flags: "--compare-stable", canary: every(2, failing)},
	{name: "crash loop", rollback: "crashes", steps: "50:10s,100:10s", during: func(t *trial) {
		for t.live() {
			t.canary.disconnect() // the server stays up, so no request fails
			t.await("the canary to be removed", func(st *donav1.StatusReply) bool { return len(st.GetConfig().GetEndpoints()) == 1 })
			t.canary = t.serve("v2", nil)
			time.Sleep(2 * time.Second)
		}
	}},
	{name: "turning bad late", rollback: "in the last", steps: "50:1h,100", during: func(t *trial) {
		_, err := t.rig.edgeAPI.ReportStats(t.ctx, &donav1.StatsBatch{Calls: []*donav1.CallOutcome{{
			Service: t.service, Variant: "v2", Success: true, Count: 72_000,
			ConfigVersion: t.status().GetConfig().GetVersion(), UnixMs: time.Now().Add(-time.Minute).UnixMilli(),
		}}})
		t.Must(err)
		t.canary.broken.Store(true)
	}},
	{name: "low traffic", flags: "--min-requests 3", interval: time.Second},
	{name: "shared outage at full traffic", flags: "--compare-stable --max-error 20", steps: "100:approve", during: sharedOutage},
}

func sharedOutage(t *trial) {
	t.stable.broken.Store(true)
	t.canary.broken.Store(true)
	t.await("the outage to be measured", func(st *donav1.StatusReply) bool { return st.GetRollout().GetCanaryErrors() >= 25 })
	time.Sleep(2 * time.Second)
	t.canary.broken.Store(false)
	t.stable.broken.Store(false)
	t.approve()
}

var allProtocols = flag.Bool("all-protocols", false, "run each of scenarios over all of protocolPaths instead of one")

func TestCanaryScenarios(t *testing.T) {
	r := newRig(newSandbox(t))
	t.Run("host", func(t *testing.T) {
		t.Parallel()
		var all sync.WaitGroup
		names := slices.Sorted(maps.Keys(paths))
		for i, sc := range hostScenarios {
			all.Go(func() {
				t.Run(sc.name, func(t *testing.T) { sc.run(r.newTrial(t, fmt.Sprint("host-", i)), paths[names[i%len(names)]]) })
			})
		}
		all.Wait()
	})
	for i, sc := range scenarios {
		t.Run(sc.name, func(t *testing.T) {
			t.Parallel()
			var all sync.WaitGroup
			for name, path := range paths {
				all.Go(func() {
					t.Run(name, func(t *testing.T) { sc.run(r.newTrial(t, fmt.Sprintf("%s-%d", name, i)), path) })
				})
			}
			for n, name := range slices.Sorted(maps.Keys(protocolPaths)) {
				if *allProtocols || n == i%len(protocolPaths) {
					all.Go(func() {
						t.Run(name, func(t *testing.T) {
							trial := r.newTrial(t, fmt.Sprintf("%s-%d", name, i))
							trial.plaintext = true
							sc.run(trial, protocolPaths[name])
						})
					})
				}
			}
			all.Wait()
		})
	}
}

func (sc scenario) run(t *trial, path func(*trial) caller) {
	t.stable, t.canary = t.serve("v1", nil), t.serve("v2", sc.canary)
	if sc.before != nil {
		sc.before(t)
	}
	// A failing gRPC method has its own check, which would race with the one under test.
	t.distinctMethods = sc.rollback != ""
	call := path(t)
	// The scenarios are about the threshold gate, unless their flags name another.
	flags := sc.flags
	if !strings.Contains(flags, "--gate") {
		flags += " --gate threshold"
	}
	t.Sh("dona rollout start %s --canary v2 --stable v1 --steps %s --step 3s %s", t.service, cmp.Or(sc.steps, "50,100"), flags)
	t.await("the first step", func(st *donav1.StatusReply) bool { return st.GetRollout().GetStepPercent() > 0 })
	defer t.generate(sc, call)()
	if sc.during != nil {
		sc.during(t)
	}
	t.await("the end of the rollout", func(*donav1.StatusReply) bool { return false })

	got, want := t.status().GetRollout(), donav1.RolloutStatus_STATE_PROMOTED
	if sc.rollback != "" {
		want = donav1.RolloutStatus_STATE_ROLLED_BACK
	}
	if got.GetState() != want || !strings.Contains(got.GetReason(), sc.rollback) {
		t.Errorf("got %s, want %s with %q in the reason", got.GetState(), want, sc.rollback)
	}
}
