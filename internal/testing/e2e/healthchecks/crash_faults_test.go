//go:build faults

package healthchecks

import (
	"context"
	"errors"
	"fmt"
	"io"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// crashPoints are inside a check: after its lease, before its result is stored, and
// before the result is acknowledged.
var crashPoints = []string{"check.after-claim", "check.inside-report", "check.after-report"}

// shortTimeout limits how long the checks of a dead host stay leased: this plus 5 s.
const shortTimeout = "DONA_CHECK_TIMEOUT=3s"

// wantNoFalseFailures checks that no healthy endpoint is ejected, and that no endpoint
// has more failures than checks.
func (s *shop) wantNoFalseFailures() {
	s.t.Helper()
	byID := map[string]*donav1.EndpointHealth{}
	for _, h := range s.status().GetChecks().GetEndpoints() {
		byID[h.EndpointId] = h
	}
	for _, e := range s.endpoints {
		h := byID[e.id]
		if !e.failing.Load() && (h.GetOut() || h.GetState() == donav1.EndpointHealth_STATE_UNHEALTHY) {
			s.t.Fatalf("%s is healthy, but its status is %v", e.id, h)
		}
		if failures, checks := int64(h.GetFailures()), e.checks.Load(); failures > checks {
			s.t.Fatalf("%s was checked %d times and failed %d times", e.id, checks, failures)
		}
	}
}

// awaitNextChecks waits until every endpoint has been checked again.
func (s *shop) awaitNextChecks() {
	s.t.Helper()
	before := map[string]int64{}
	for _, e := range s.endpoints {
		before[e.id] = e.checks.Load()
	}
	systest.Until(s.t, "every endpoint to be checked again", func() bool {
		s.wantNoFalseFailures()
		for _, e := range s.endpoints {
			if e.checks.Load() == before[e.id] {
				return false
			}
		}
		return true
	})
}

// After a crash inside a check, its task is leased again, a result counts once, and no
// healthy endpoint is ejected.
func TestKillInACheck(t *testing.T) {
	systest.Long(t)
	hits := []int{1, 4, 11}
	if systest.Repeat {
		for n := range 10 {
			hits = append(hits, 12+3*n)
		}
	}
	for _, point := range crashPoints {
		for _, hit := range hits {
			t.Run(fmt.Sprintf("%s:%d", point, hit), func(t *testing.T) {
				t.Parallel()
				s := startShop(t, 5, shortTimeout, fmt.Sprintf("DONA_CRASH_POINT=%s:%d", point, hit))
				s.endpoints[4].failing.Store(true)
				s.setProbe(map[string]any{"path": "/healthz"})
				s.h.AwaitCrash()
				s.h.Serve()
				s.awaitNextChecks()
				systest.Until(t, "only the failing endpoint to be ejected", func() bool {
					s.wantNoFalseFailures()
					return s.health("e").GetOut() && len(s.listed()) == 4
				})
				s.h.Kill()
				ledger.Verify(t, s.h)
			})
		}
	}
	t.Run("while targets hang", func(t *testing.T) {
		t.Parallel()
		s := startShop(t, 4, shortTimeout)
		s.setProbe(map[string]any{"path": "/healthz"})
		s.awaitAllAvailable()
		for range 3 {
			for _, e := range s.endpoints {
				e.hangs.Store(true)
			}
			checks := s.endpoints[0].checks.Load()
			systest.Until(t, "a check that hangs", func() bool { return s.endpoints[0].checks.Load() > checks })
			s.h.Kill()
			for _, e := range s.endpoints {
				e.hangs.Store(false)
			}
			s.h.Serve()
			s.awaitNextChecks()
			s.awaitAllAvailable()
		}
		s.h.Kill()
		ledger.Verify(t, s.h)
	})
}

// externalChecker acts as a proxy-checker process.
type externalChecker struct {
	*shop
	client controlplanev1.CheckerControlPlaneClient
}

func (s *shop) externalChecker() *externalChecker {
	return &externalChecker{shop: s, client: controlplanev1.NewCheckerControlPlaneClient(s.conn)}
}

// callRegistered retries a call while the host is unavailable, and registers the
// checker when the host requires it.
func (c *externalChecker) callRegistered(what string, call func(context.Context) error) {
	c.t.Helper()
	systest.Until(c.t, what, func() bool {
		ctx, cancel := context.WithTimeout(c.ctx, 5*time.Second)
		defer cancel()
		switch err := call(ctx); status.Code(err) {
		case codes.OK:
			return true
		case codes.FailedPrecondition:
			_, _ = c.client.RegisterChecker(ctx, &controlplanev1.RegisterCheckerRequest{
				CheckerId: "external", InstanceId: "1", MaxInFlight: 64, SupportedProtocolVersion: 1,
				Levels: []controlplanev1.CheckLevel{controlplanev1.CheckLevel_CHECK_LEVEL_BASIC}, Probes: []*controlplanev1.ProbePlugin{{Name: "http"}},
			})
		case codes.Unavailable, codes.DeadlineExceeded:
		default:
			c.t.Fatalf("%s: %v", what, err)
		}
		return false
	})
}

// connect polls once while there are no tasks, so that the host knows the checker.
func (c *externalChecker) connect() {
	c.t.Helper()
	c.callRegistered("an empty poll", func(ctx context.Context) error {
		stream, err := c.client.StreamCheckTasks(ctx, &controlplanev1.StreamCheckTasksRequest{CheckerId: "external", InstanceId: "1"})
		if err == nil {
			_, err = stream.Recv()
		}
		if status.Code(err) == codes.Unavailable && c.h.Serving() {
			return nil
		}
		return err
	})
}

// The host dies while handling an external checker's report. The checker repeats the
// report after the restart. It counts at most once, and the task is leased again.
func TestKillBeforeAnAnswer(t *testing.T) {
	systest.Long(t)
	for _, point := range crashPoints {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			s := startShop(t, 3, shortTimeout, "DONA_CRASH_POINT="+point+":1")
			checker := s.externalChecker()
			checker.connect()
			s.setProbe(map[string]any{"path": "/healthz"})
			var reports []*controlplanev1.HealthObservation
			report := func(ctx context.Context) error {
				reply, err := checker.client.ReportObservations(ctx, &controlplanev1.ReportObservationsRequest{CheckerId: "external", Observations: reports})
				for _, r := range reply.GetReceipts() {
					t.Logf("%s: accepted %v %s", r.TaskId, r.Accepted, r.Reason)
				}
				return err
			}
			ctx, cancel := context.WithTimeout(s.ctx, systest.Patience)
			defer cancel()
			systest.Until(t, "a task, or the host's end", func() bool { // the stream ends if there is no task
				stream, err := checker.client.StreamCheckTasks(ctx, &controlplanev1.StreamCheckTasksRequest{CheckerId: "external", InstanceId: "1"})
				var task *controlplanev1.CheckTask
				if err == nil {
					task, err = stream.Recv()
				}
				if code := status.Code(err); err != nil && code != codes.Unavailable && !errors.Is(err, io.EOF) {
					t.Fatal(err)
				}
				if err != nil {
					return s.h.PID() == 0
				}
				reports = append(reports, &controlplanev1.HealthObservation{TaskId: task.TaskId, LeaseToken: task.LeaseToken, Level: task.Level,
					Result: controlplanev1.HealthObservation_RESULT_FAILURE, ErrorClass: controlplanev1.ErrorClass_ERROR_CLASS_REFUSED})
				return true
			})
			if (len(reports) > 0) != (point != "check.after-claim") {
				t.Fatalf("%d tasks came from a host that dies %s", len(reports), point)
			}
			if len(reports) > 0 {
				// A durable write also persists the lease for the restarted host.
				workload.SetFlag(t, s.api, &donav1.FlagRule{Service: "shop", Flag: "f", RolloutPercent: 1, RolloutVariant: "v1"})
				if err := report(ctx); status.Code(err) != codes.Unavailable {
					t.Errorf("the answer of a host that dies: %v", err)
				}
			}
			s.h.AwaitCrash()
			s.h.Serve()
			if len(reports) > 0 {
				for range 3 {
					checker.callRegistered("the repeated report", report)
				}
			}
			for _, e := range s.status().GetChecks().GetEndpoints() {
				if e.Failures > 1 || e.Out || e.State == donav1.EndpointHealth_STATE_UNHEALTHY {
					t.Errorf("one report, and %v", e)
				}
			}
			// Without the external checker, the host's own checks pass.
			s.awaitAllAvailable()
			s.wantNoFalseFailures()
			s.h.Kill()
			ledger.Verify(t, s.h)
		})
	}
}
