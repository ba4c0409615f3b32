package workload

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Canary is a rollout from v1 to v2, with two endpoints of each and their reports.
type Canary struct {
	Conn    *grpc.ClientConn
	Client  donav1.ControlPlaneClient
	Failing atomic.Bool // whether calls of v2 are reported as failures

	t *testing.T
}

// StartCanary fills in the request's service and variants, and starts the rollout.
func StartCanary(t *testing.T, h *systest.Host, req *donav1.StartRolloutRequest) *Canary {
	t.Helper()
	conn := h.Dial()
	c := &Canary{Conn: conn, Client: donav1.NewControlPlaneClient(conn), t: t}
	StartFleet(t.Context(), t, c.Client, "v1", 2)
	StartFleet(t.Context(), t, c.Client, "v2", 2)
	ReportCalls(t, c.Client, &c.Failing)
	systest.Until(t, "the endpoints", func() bool { return len(c.Status().GetConfig().GetEndpoints()) == 4 })
	req.Service, req.CanaryVariant, req.StableVariant = "web", "v2", "v1"
	StartRollout(t, c.Client, req)
	return c
}

// Status returns nil while the host is unavailable.
func (c *Canary) Status() *donav1.StatusReply { return Status(c.t.Context(), c.Client, "web") }

// Await waits for a state of the rollout, and fails if it ends in another.
func (c *Canary) Await(state donav1.RolloutStatus_State) (s *donav1.StatusReply) {
	c.t.Helper()
	systest.Until(c.t, state.String(), func() bool {
		s = c.Status()
		got := s.GetRollout().GetState()
		if got > donav1.RolloutStatus_STATE_PAUSED && got != state {
			c.t.Fatalf("the rollout ended as %s: %s; want %s", got, s.Rollout.Reason, state)
		}
		return got == state
	})
	return s
}

// Analysis returns the result of the rollout's query named "latency".
func Analysis(s *donav1.StatusReply) *donav1.AnalysisResult {
	for _, a := range s.GetRollout().GetAnalysis() {
		if a.Name == "latency" {
			return a
		}
	}
	return nil
}

// CanaryPercent returns the weight of v2.
func CanaryPercent(s *donav1.StatusReply) uint32 {
	for _, w := range s.GetConfig().GetWeights() {
		if w.Variant == "v2" {
			return w.Weight
		}
	}
	return 0
}

// ReportCalls reports a call of each variant 20 times a second, until stop or the end
// of the test. Calls of v2 fail while failing is set.
func ReportCalls(t *testing.T, client donav1.ControlPlaneClient, failing *atomic.Bool) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	wait := background(t, func() {
		for ; ctx.Err() == nil; _ = backoff.Sleep(ctx, 50*time.Millisecond) {
			b := &donav1.StatsBatch{}
			for _, v := range []string{"v1", "v2"} {
				b.Calls = append(b.Calls, &donav1.CallOutcome{Service: "web", Variant: v, Success: v == "v1" || !failing.Load(), LatencyUs: 900, UnixMs: time.Now().UnixMilli()})
			}
			_, _ = client.ReportStats(ctx, b) // best effort
		}
	})
	return func() { cancel(); wait() }
}
