package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// smallStore is a running rollout on a host whose store holds 16 MiB.
type smallStore struct {
	*canary
	host       *process
	fill, free func() // as another user of the volume or server would
}

func onSmallStores(t *testing.T, test func(*testing.T, smallStore)) {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, backend := range []string{"embedded", "redis"} {
		t.Run(backend, func(t *testing.T) {
			p := newProcess(t)
			p.args = []string{"--heartbeat", "2s"}
			s := smallStore{host: p}
			if backend == "redis" {
				server := redistest.Start(t, append([]string{"maxmemory", "16mb"}, redistest.Safe...)...)
				p.args = append(p.args, "--store", "redis://"+server.Addr)
				s.fill = func() { server.Do("SETRANGE", "other", 15<<20, "x") }
				s.free = func() { server.Do("DEL", "other") }
			} else {
				volume := filepath.Dir(p.dir)
				if err := unix.Mount("tmpfs", volume, "tmpfs", 0, "size=16m,mode=700"); err != nil {
					t.Skipf("needs the right to mount a small file system: %v", err)
				}
				t.Cleanup(func() { p.kill(); _ = unix.Unmount(volume, unix.MNT_DETACH) })
				other := filepath.Join(volume, "other")
				s.fill = func() {
					if err := os.WriteFile(other, make([]byte, 16<<20), 0o600); !errors.Is(err, unix.ENOSPC) {
						t.Fatalf("filling the volume: %v", err)
					}
				}
				s.free = func() { _ = os.Remove(other) }
			}
			s.canary = roll(t, p, slowRollout())
			s.succeeds(s.setFlag("f", false))
			test(t, s)
			until(t, "the host to recover", func() bool {
				return s.page("/readyz") == "ready\n" && strings.Contains(s.page("/metrics"), "\n"+`dona_alarms{source="store"} 0`) && s.setFlag("new", false) == nil
			})
			if r, err := donav1.NewHostAdminClient(s.conn).CheckStore(s.ctx, &donav1.CheckStoreRequest{}); err != nil || len(r.Problems) > 0 {
				t.Errorf("store check: %v, %v", r.GetProblems(), err)
			}
		})
	}
}

func slowRollout() *donav1.StartRolloutRequest {
	return &donav1.StartRolloutRequest{Service: "web", CanaryVariant: "v2", StableVariant: "v1",
		Steps: []uint32{50, 100}, StepSeconds: 600, MaxErrorPercent: 1, MinRequests: 5}
}

func (s smallStore) succeeds(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s smallStore) page(path string) string {
	resp, err := http.Get("http://" + s.host.http + path)
	if err != nil {
		return ""
	}
	defer resp.Body.Close()
	body, _ := io.ReadAll(resp.Body)
	return string(body)
}

func (s smallStore) setFlag(name string, disabled bool) error {
	_, err := s.client.SetFlag(s.ctx, &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: "web", Flag: name, Disabled: disabled}})
	return err
}

func (s smallStore) becomeFull() {
	s.fill()
	until(s.t, "the full store to be reported", func() bool {
		metrics := s.page("/metrics")
		return strings.Contains(s.page("/readyz"), "no space left") &&
			strings.Contains(metrics, "\ndona_store_space 2") && strings.Contains(metrics, `dona_alarms{source="store"} 1`)
	})
}

// rollsBack breaks the canary and waits until its weight is zero.
func (s smallStore) rollsBack() {
	began := time.Now()
	s.bad.Store(true)
	reason := s.reach(donav1.RolloutStatus_STATE_ROLLED_BACK).Rollout.Reason
	if !strings.Contains(reason, " 1 %") { // the error limit
		s.t.Errorf("rolled back for another reason than its errors: %s", reason)
	}
	until(s.t, "the canary to lose its traffic", func() bool { now := s.status(); return now != nil && percent(now) == 0 })
	s.t.Logf("rolled back after %s: %s", time.Since(began).Round(time.Millisecond), reason)
	s.bad.Store(false)
}

func TestRollbackOnAFullStore(t *testing.T) {
	onSmallStores(t, func(t *testing.T, s smallStore) {
		s.becomeFull()
		if err := s.setFlag("new", false); status.Code(err) != codes.Unavailable {
			t.Errorf("an ordinary change: %v", err)
		}
		s.succeeds(s.setFlag("f", true))
		_, err := s.client.ControlRollout(s.ctx, &donav1.ControlRolloutRequest{Service: "web", Action: donav1.ControlRolloutRequest_ACTION_ABORT})
		s.succeeds(err)
		ctx, leave := context.WithCancel(s.ctx)
		defer leave()
		late := fleet(ctx, s.client, "v3", 1)
		until(t, "an endpoint to register", func() bool { return len(s.status().GetConfig().GetEndpoints()) == 5 })
		leave()
		late.Wait()
		until(t, "it to be removed", func() bool { return len(s.status().GetConfig().GetEndpoints()) == 4 })

		s.free()
		until(t, "the next rollout", func() bool { _, err := s.client.StartRollout(s.ctx, slowRollout()); return err == nil })
		s.host.signal(syscall.SIGTERM)
		s.fill()
		notified := s.addReceiver()
		s.host.spawn()
		until(t, "a restart on the full store", func() bool { return s.status() != nil })
		if state := s.page("/readyz"); !strings.Contains(state, "no space left") {
			t.Errorf("/readyz after the restart: %s", state)
		}
		s.rollsBack()
		notified("web: v2 was rolled back")
		notified("Dodona: store alarm raised")
		s.free()
	})
}

func TestRollbackUnderReportOverload(t *testing.T) {
	onSmallStores(t, func(t *testing.T, s smallStore) {
		// The archive is never deleted, so on a volume this small it would fill what is left.
		s.succeeds(os.Symlink(t.TempDir(), filepath.Join(s.host.dir, "segments")))
		_, err := s.client.SetServicePolicy(s.ctx, &donav1.SetServicePolicyRequest{Service: "busy", AuditPerBatch: proto.Bool(true),
			Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"eu"}, RuleId: "r"}})
		s.succeeds(err)
		events := make([]*donav1.AuditEvent, 500)
		for i := range events {
			events[i] = &donav1.AuditEvent{Service: "busy", UnixMs: time.Now().UnixMilli(), Decision: donav1.AuditEvent_DECISION_ALLOW,
				AllowedRegions: []string{"eu"}, EndpointId: fmt.Sprint("e", i), EndpointRegion: "eu", RuleId: "r"}
		}
		ctx, stop := context.WithCancel(s.ctx)
		var reporters sync.WaitGroup
		defer reporters.Wait()
		defer stop()
		var shed atomic.Int64
		var client donav1.ControlPlaneClient
		for i := range 150 {
			if i%20 == 0 {
				client = donav1.NewControlPlaneClient(s.host.dial())
			}
			report := client.ReportStats
			reporters.Go(func() {
				for seq := uint64(1); ctx.Err() == nil; seq++ {
					_, err := report(ctx, &donav1.StatsBatch{ReporterId: fmt.Sprint("r", i), Sequence: seq, Audits: events})
					if status.Code(err) == codes.ResourceExhausted && shed.Add(1) == 1 {
						t.Log(err)
					}
					if err != nil {
						pause(ctx, time.Second)
					}
				}
			})
		}
		until(t, "reports to be shed", func() bool { return shed.Load() > 300 })
		s.rollsBack()
		until(t, "the kill switch", func() bool { return s.setFlag("f", true) == nil })
		t.Logf("%d reports were shed", shed.Load())
	})
}
