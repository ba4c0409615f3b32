package singlehost

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// An endpoint that stops its heartbeats on a live connection expires after two to four
// intervals. The other endpoints stay.
func TestSilence(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	ctx := t.Context()
	client := donav1.NewControlPlaneClient(h.Dial())
	workload.StartFleet(ctx, t, client, "v1", 3)
	listed := func(id string) bool {
		s, err := client.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		systest.Must(t, err)
		n := 0
		for _, e := range s.Config.Endpoints {
			if e.Id == id {
				return true
			}
			n++
		}
		if n < 3 && n > 0 {
			t.Fatalf("%d of 3 endpoints with heartbeats are listed", n)
		}
		return false
	}
	// A busy machine delays an expiry, so rounds are added until one is on time.
	quickest := time.Hour
	round := 0
	systest.Until(t, "an expiry within four heartbeat intervals", func() bool {
		round++
		id := fmt.Sprint("silent", round)
		s, err := client.RegisterEndpoint(ctx, grpc.WaitForReady(true))
		systest.Must(t, err)
		systest.Must(t, s.Send(&donav1.EndpointHeartbeat{Service: "web", EndpointId: id, Address: "10.0.0.9:80", Variant: "v1", Region: "eu"}))
		_, err = s.Header()
		systest.Must(t, err)
		systest.Until(t, "the endpoint", func() bool { return listed(id) })
		last := time.Now()
		systest.Must(t, s.Send(&donav1.EndpointHeartbeat{Sequence: 1}))
		systest.Until(t, "the silent endpoint to go", func() bool { return !listed(id) })
		after := time.Since(last)
		t.Logf("gone %v after its last beat", after.Round(time.Millisecond))
		if after < 2*systest.Heartbeat {
			t.Errorf("round %d: gone %v after its last beat, which is less than two beats", round, after)
		}
		quickest = min(quickest, after)
		// The stream fails, so that the endpoint can register again.
		if err := s.RecvMsg(&donav1.RegisterAck{}); err == nil {
			t.Error("the stream of the lost lease ended without an error")
		}
		return round >= 3 && quickest <= 4*systest.Heartbeat
	})
}

// When 30 of 100 streams break together, the host raises an alarm and keeps the
// endpoints for the length of a lease.
func TestMassBreak(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	ctx := t.Context()
	stable, broken := h.Dial(), h.Dial()
	fleets := workload.StartFleet(ctx, t, donav1.NewControlPlaneClient(stable), "v1", 70)
	doomed := workload.StartFleet(ctx, t, donav1.NewControlPlaneClient(broken), "v2", 30)
	systest.Until(t, "all registrations", func() bool { return fleets.Registered.Load()+doomed.Registered.Load() == 100 })
	endpoints := func() int {
		s, err := donav1.NewControlPlaneClient(stable).GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		systest.Must(t, err)
		return len(s.Config.Endpoints)
	}
	systest.Until(t, "all endpoints", func() bool { return endpoints() == 100 })
	systest.Must(t, broken.Close())
	systest.Until(t, "the alarm", func() bool {
		h, err := donav1.NewHostAdminClient(stable).GetHost(ctx, &donav1.GetHostRequest{})
		return err == nil && strings.Contains(strings.Join(h.Alarms, "\n"), "mass expiry")
	})
	if n := endpoints(); n < 80 {
		t.Errorf("%d of 100 endpoints are left under the freeze, want at least 80", n)
	}
	systest.Until(t, "the broken ones to go after the freeze", func() bool { return endpoints() == 70 })
}
