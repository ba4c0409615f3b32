package workload

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Traffic keeps a host busy with endpoints, watchers, flag changes, reports and
// rollouts. It continues across restarts, retries calls that were not acknowledged,
// and records those that were.
type Traffic struct {
	Watchers  Watchers
	Decisions Decisions

	t       *testing.T
	ctx     context.Context
	cancel  context.CancelFunc
	writers sync.WaitGroup

	flags   []*counter // one per flag
	reports counter
	dropped atomic.Uint64 // batches that the host acknowledged and discarded

	mu      sync.Mutex
	canary  string                                // the variant being rolled out
	failing bool                                  // whether its calls are reported as failures
	ended   map[string]donav1.RolloutStatus_State // by rollout ID
}

// counter numbers the calls of one writer. The number that the host has stored is
// always between acked and tried.
type counter struct{ acked, tried atomic.Uint64 }

// flagInterval keeps four writers below the host's limit of 100 calls a second.
const flagInterval = 50 * time.Millisecond

// Load is the size of the traffic.
type Load struct {
	Endpoints int // of each of the variants v1 and v2
	Flags     int // each has its own writer
	Watchers  int
}

// StartTraffic starts traffic that runs until Stop or the end of the test.
func StartTraffic(t *testing.T, h *systest.Host, load Load) *Traffic {
	ctx, cancel := context.WithCancel(t.Context())
	tr := &Traffic{t: t, ctx: ctx, cancel: cancel, ended: map[string]donav1.RolloutStatus_State{}}
	t.Cleanup(tr.Stop)
	streams, calls := donav1.NewControlPlaneClient(h.Dial()), donav1.NewControlPlaneClient(h.Dial())
	StartFleet(ctx, t, streams, "v1", load.Endpoints)
	StartFleet(ctx, t, streams, "v2", load.Endpoints)
	for i := range load.Flags {
		c := &counter{}
		tr.flags = append(tr.flags, c)
		tr.writers.Go(func() { tr.setFlag(ctx, calls, fmt.Sprint("f", i), c) })
	}
	for i := range load.Watchers {
		w := &Watcher{MinEndpoints: 2 * load.Endpoints * 9 / 10}
		tr.Watchers = append(tr.Watchers, w.Start(ctx, t, streams, fmt.Sprint("c", i)))
	}
	tr.writers.Go(func() { tr.report(ctx, calls) })
	tr.writers.Go(func() { tr.startRollouts(ctx, calls) })
	return tr
}

// StartDeciding adds an SDK client whose decisions must not fail.
func (tr *Traffic) StartDeciding(h *systest.Host) {
	tr.t.Helper()
	client := Client(tr.t, h.GRPC)
	AwaitRoutable(tr.t, client.Service("web"))
	tr.Decisions.Start(tr.ctx, tr.t, client.Service("web"), 2*time.Millisecond)
	tr.writers.Go(func() { <-tr.ctx.Done(); _ = client.Close() }) // while the host can take its last report
}

func (tr *Traffic) setFlag(ctx context.Context, client donav1.ControlPlaneClient, name string, c *counter) {
	for n := uint64(1); ctx.Err() == nil; n++ {
		c.tried.Store(n)
		rule := &donav1.FlagRule{Service: "web", Flag: name, RolloutPercent: uint32(n % 101), RolloutVariant: fmt.Sprint("n", n)}
		if tr.retry(ctx, "SetFlag", func(ctx context.Context) error {
			_, err := client.SetFlag(ctx, &donav1.SetFlagRequest{Rule: rule}, grpc.WaitForReady(true))
			return err
		}) {
			c.acked.Store(n)
		}
		_ = backoff.Sleep(ctx, flagInterval)
	}
}

// report sends numbered batches, each with one audited decision and calls of both
// variants.
func (tr *Traffic) report(ctx context.Context, client donav1.ControlPlaneClient) {
	for n := uint64(1); ctx.Err() == nil; n++ {
		tr.mu.Lock()
		canary, failing := tr.canary, tr.failing
		tr.mu.Unlock()
		now := time.Now().UnixMilli()
		b := &donav1.StatsBatch{ReporterId: "reporter", Sequence: n, Audits: []*donav1.AuditEvent{{
			Service: "web", UnixMs: now, Decision: donav1.AuditEvent_DECISION_ALLOW, RuleId: fmt.Sprint("r", n)}}}
		for _, v := range []string{"v1", "v2"} {
			b.Calls = append(b.Calls, &donav1.CallOutcome{Service: "web", Variant: v, EndpointId: v + "-000",
				Success: v != canary || !failing, LatencyUs: 1000, UnixMs: now, Count: 5})
		}
		tr.reports.tried.Store(n)
		var ack *donav1.ReportAck
		if tr.retry(ctx, "ReportStats", func(ctx context.Context) error {
			var err error
			ack, err = client.ReportStats(ctx, b, grpc.WaitForReady(true))
			return err
		}) {
			if int(ack.Dropped) == len(b.Audits)+len(b.Calls) { // the service did not exist at that moment
				tr.dropped.Add(1)
			}
			tr.reports.acked.Store(n)
		}
		_ = backoff.Sleep(ctx, 20*time.Millisecond)
	}
}

// startRollouts runs one rollout after another. Every second canary fails.
func (tr *Traffic) startRollouts(ctx context.Context, client donav1.ControlPlaneClient) {
	for n := 0; ctx.Err() == nil; _ = backoff.Sleep(ctx, 50*time.Millisecond) {
		s, err := client.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"}, grpc.WaitForReady(true))
		if err != nil {
			continue
		}
		canary, stable := "v2", "v1"
		if r := s.Rollout; r.GetId() != "" {
			if r.State <= donav1.RolloutStatus_STATE_PAUSED {
				continue
			}
			tr.mu.Lock()
			if _, known := tr.ended[r.Id]; !known {
				n++
			}
			tr.ended[r.Id] = r.State
			tr.mu.Unlock()
			for _, w := range s.Config.Weights {
				if w.Weight == 100 && w.Variant == "v2" {
					canary, stable = "v1", "v2"
				}
			}
		}
		tr.mu.Lock()
		tr.canary, tr.failing = canary, n%2 == 1
		tr.mu.Unlock()
		// This fails until the endpoints have registered.
		_, _ = client.StartRollout(ctx, &donav1.StartRolloutRequest{
			Service: "web", CanaryVariant: canary, StableVariant: stable, Steps: []uint32{50, 100}, StepSeconds: 1,
			MaxErrorPercent: 10, MinRequests: 1, Retry: true,
		}, grpc.WaitForReady(true))
	}
}

// retry repeats a call until the host acknowledges it, and reports whether it did
// before ctx ended. Any error but an unavailable host fails the test.
func (tr *Traffic) retry(ctx context.Context, what string, call func(ctx context.Context) error) bool {
	for ctx.Err() == nil {
		err := call(ctx)
		switch code := status.Code(err); {
		case err == nil:
			return true
		case code != codes.Unavailable && code != codes.Canceled && ctx.Err() == nil:
			failOnce(tr.t, "%s: %v", what, err)
		}
		_ = backoff.Sleep(ctx, 10*time.Millisecond)
	}
	return false
}

// AwaitRollouts waits until n more rollouts have ended.
func (tr *Traffic) AwaitRollouts(n int) {
	tr.t.Helper()
	ended := func() int {
		tr.mu.Lock()
		defer tr.mu.Unlock()
		return len(tr.ended)
	}
	want := ended() + n
	systest.Until(tr.t, fmt.Sprint(n, " more rollouts to end"), func() bool { return ended() >= want })
}

// Stop ends the traffic.
func (tr *Traffic) Stop() {
	tr.cancel()
	tr.writers.Wait()
}

// Verify checks the ledger of a stopped host: nothing acknowledged is lost, nothing is
// there twice, and nothing is there that was never sent.
func (tr *Traffic) Verify(l *ledger.Ledger) {
	tr.t.Helper()
	reports, dropped := tr.reports.acked.Load(), tr.dropped.Load()
	for i, c := range tr.flags {
		var want []string
		got := l.FlagHistory[fmt.Sprint("f", i)]
		for n := range got {
			want = append(want, fmt.Sprint("n", n+1))
		}
		if !slices.Equal(got, want) {
			tr.t.Errorf("flag %d was set to %v", i, got)
		}
		if n := uint64(len(got)); n < c.acked.Load() || n > c.tried.Load() {
			tr.t.Errorf("flag %d has %d settings, %d were acknowledged and %d tried", i, n, c.acked.Load(), c.tried.Load())
		}
	}
	for rule, n := range l.Decisions {
		if n != 1 {
			tr.t.Errorf("report %s was counted %d times", rule, n)
		}
	}
	if n := uint64(len(l.Decisions)) + dropped; n < reports || n > tr.reports.tried.Load() {
		tr.t.Errorf("%d reports were counted or dropped, %d were acknowledged and %d tried", n, reports, tr.reports.tried.Load())
	}
	tr.mu.Lock()
	defer tr.mu.Unlock()
	for id, state := range tr.ended {
		if r := l.Rollouts[id]; r == nil || r.State != state || r.Ends != 1 {
			tr.t.Errorf("rollout %s was seen to end as %s, the audit log has %+v", id, state, r)
		}
	}
}
