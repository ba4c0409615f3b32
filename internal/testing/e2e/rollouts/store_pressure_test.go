package rollouts

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// smallStore is a running rollout on a host whose store holds 16 MiB.
type smallStore struct {
	*workload.Canary
	t          *testing.T
	host       *systest.Host
	fill, free func() // as another user of the volume or server would
}

func onSmallStores(t *testing.T, test func(*testing.T, smallStore)) {
	for _, backend := range []string{"embedded", "redis"} {
		t.Run(backend, func(t *testing.T) {
			t.Parallel()
			h := systest.NewHost(t)
			h.Flags = append(h.Flags, "--heartbeat", "2s")
			s := smallStore{t: t, host: h}
			if backend == "redis" {
				server := redistest.Start(t, append([]string{"maxmemory", "16mb"}, redistest.Safe...)...)
				h.Flags = append(h.Flags, "--store", "redis://"+server.Addr)
				s.fill = func() { server.Do("SETRANGE", "other", 15<<20, "x") }
				s.free = func() { server.Do("DEL", "other") }
			} else {
				volume := systest.Mount(t, filepath.Dir(h.DataDir), "16m")
				s.fill, s.free = volume.Fill, volume.Free
			}
			h.Serve()
			s.Canary = workload.StartCanary(t, h, slowRollout())
			workload.SetFlag(t, s.Client, &donav1.FlagRule{Service: "web", Flag: "f"})
			test(t, s)
			systest.Until(t, "the host to recover", func() bool {
				return s.page("/readyz") == "ready\n" && strings.Contains(s.page("/metrics"), "\n"+`dona_alarms{source="store"} 0`) && s.setFlag("new", false) == nil
			})
			if r, err := donav1.NewHostAdminClient(s.Conn).CheckStore(s.t.Context(), &donav1.CheckStoreRequest{}); err != nil || len(r.Problems) > 0 {
				t.Errorf("store check: %v, %v", r.GetProblems(), err)
			}
		})
	}
}

func slowRollout() *donav1.StartRolloutRequest {
	return &donav1.StartRolloutRequest{Service: "web", CanaryVariant: "v2", StableVariant: "v1",
		Steps: []uint32{50, 100}, StepSeconds: 600, MaxErrorPercent: 1, MinRequests: 5}
}

func (s smallStore) page(path string) string {
	_, body := s.host.Get(path)
	return body
}

func (s smallStore) setFlag(name string, disabled bool) error {
	_, err := s.Client.SetFlag(s.t.Context(), &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: "web", Flag: name, Disabled: disabled}})
	return err
}

func (s smallStore) becomeFull() {
	s.fill()
	systest.Until(s.t, "the full store to be reported", func() bool {
		metrics := s.page("/metrics")
		return strings.Contains(s.page("/readyz"), "no space left") &&
			strings.Contains(metrics, "\ndona_store_space 2") && strings.Contains(metrics, `dona_alarms{source="store"} 1`)
	})
}

// rollsBack breaks the canary and waits until its weight is zero.
func (s smallStore) rollsBack() {
	s.Failing.Store(true)
	reason := s.Await(donav1.RolloutStatus_STATE_ROLLED_BACK).Rollout.Reason
	if !strings.Contains(reason, " 1 %") { // the error limit
		s.t.Errorf("rolled back for another reason than its errors: %s", reason)
	}
	systest.Until(s.t, "the canary to lose its traffic", func() bool { now := s.Status(); return now != nil && workload.CanaryPercent(now) == 0 })
	s.Failing.Store(false)
}

func TestRollbackOnAFullStore(t *testing.T) {
	systest.Long(t)
	onSmallStores(t, func(t *testing.T, s smallStore) {
		s.becomeFull()
		if err := s.setFlag("new", false); status.Code(err) != codes.Unavailable {
			t.Errorf("an ordinary change: %v", err)
		}
		systest.Must(t, s.setFlag("f", true))
		_, err := s.Client.ControlRollout(t.Context(), &donav1.ControlRolloutRequest{Service: "web", Action: donav1.ControlRolloutRequest_ACTION_ABORT})
		systest.Must(t, err)
		ctx, leave := context.WithCancel(t.Context())
		defer leave()
		workload.StartFleet(ctx, t, s.Client, "v3", 1)
		systest.Until(t, "an endpoint to register", func() bool { return len(s.Status().GetConfig().GetEndpoints()) == 5 })
		leave()
		systest.Until(t, "it to be removed", func() bool { return len(s.Status().GetConfig().GetEndpoints()) == 4 })

		s.free()
		systest.Until(t, "the next rollout", func() bool { _, err := s.Client.StartRollout(t.Context(), slowRollout()); return err == nil })
		s.host.StopWith(syscall.SIGTERM)
		s.fill()
		notified := s.addReceiver()
		s.host.Launch()
		systest.Until(t, "a restart on the full store", func() bool { return s.Status() != nil })
		if state := s.page("/readyz"); !strings.Contains(state, "no space left") {
			t.Errorf("/readyz after the restart: %s", state)
		}
		s.rollsBack()
		notified("web: v2 was rolled back")
		notified("Dodona: the store needs attention")
		s.free()
	})
}

func TestRollbackUnderReportOverload(t *testing.T) {
	systest.Long(t)
	onSmallStores(t, func(t *testing.T, s smallStore) {
		// The audit archive is never deleted, and would fill a volume this small.
		systest.Must(t, os.Symlink(t.TempDir(), filepath.Join(s.host.DataDir, "segments")))
		workload.Retry(t, "the policy", func(ctx context.Context) error {
			_, err := s.Client.SetServicePolicy(ctx, &donav1.SetServicePolicyRequest{Service: "busy", AuditPerBatch: proto.Bool(true),
				Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"eu"}, RuleId: "r"}})
			return err
		})
		events := make([]*donav1.AuditEvent, 500)
		for i := range events {
			events[i] = &donav1.AuditEvent{Service: "busy", UnixMs: time.Now().UnixMilli(), Decision: donav1.AuditEvent_DECISION_ALLOW,
				AllowedRegions: []string{"eu"}, EndpointId: fmt.Sprint("e", i), EndpointRegion: "eu", RuleId: "r"}
		}
		ctx, stop := context.WithCancel(t.Context())
		var reporters sync.WaitGroup
		defer reporters.Wait()
		defer stop()
		var shed atomic.Int64
		var client donav1.ControlPlaneClient
		for i := range 150 {
			if i%20 == 0 {
				client = donav1.NewControlPlaneClient(s.host.Dial())
			}
			report := client.ReportStats
			reporters.Go(func() {
				for seq := uint64(1); ctx.Err() == nil; seq++ {
					_, err := report(ctx, &donav1.StatsBatch{ReporterId: fmt.Sprint("r", i), Sequence: seq, Audits: events})
					if status.Code(err) == codes.ResourceExhausted && shed.Add(1) == 1 {
						t.Log(err)
					}
					if err != nil {
						_ = backoff.Sleep(ctx, time.Second)
					}
				}
			})
		}
		systest.Until(t, "reports to be shed", func() bool { return shed.Load() > 300 })
		s.rollsBack()
		systest.Until(t, "the kill switch", func() bool { return s.setFlag("f", true) == nil })
		t.Logf("%d reports were shed", shed.Load())
	})
}

// addReceiver configures a webhook for the host's next start. await waits for an event's summary.
func (s smallStore) addReceiver() (await func(prefix string)) {
	var summaries sync.Map
	address := systest.Serve(s.t, func(_ http.ResponseWriter, r *http.Request) {
		var message struct{ Text string }
		_ = json.NewDecoder(r.Body).Decode(&message)
		summaries.Store(message.Text, true)
	})
	file := s.host.System.Write("notifications.yaml", `receivers: [{name: ops, format: slack, url: "http://`+address+`"}]`)
	s.host.Flags = append(s.host.Flags, "--notifications-file", file)
	return func(prefix string) {
		systest.Until(s.t, "the notification "+prefix, func() (found bool) {
			for summary := range summaries.Range {
				found = found || strings.HasPrefix(summary.(string), prefix)
			}
			return found
		})
	}
}
