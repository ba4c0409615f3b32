package clients

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// One service changes about 200 times a second for at least 10 s. Its watchers receive
// few frames, and the changes of another service still arrive.
func TestFlappingService(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Flags = append(h.Flags, "--heartbeat", "5s") // no lease may expire on a busy machine
	h.Serve()
	ctx := t.Context()
	api := donav1.NewControlPlaneClient(h.Dial())
	set := func(service string, percent uint32) error {
		_, err := api.SetFlag(ctx, &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: service, Flag: "f", RolloutPercent: percent, RolloutVariant: "v1"}})
		return err
	}
	systest.Must(t, set("calm", 1))
	fleets := workload.StartFleet(ctx, t, api, "v1", 3)
	systest.Until(t, "the fleet", func() bool { return fleets.Registered.Load() == 3 })

	client := workload.Client(t, h.GRPC)
	web, calm := client.Service("web"), client.Service("calm")
	for _, s := range []*dona.Service{web, calm} {
		systest.Must(t, s.Ready(ctx))
	}
	// A raw watcher counts the frames of the flapping service.
	stream, err := donav1.NewControlPlaneClient(h.Dial()).WatchConfig(ctx, &donav1.WatchConfigRequest{Service: "web", ClientId: "raw", AcceptDelta: true})
	systest.Must(t, err)
	var frames, deltas atomic.Int64
	watched := make(chan struct{})
	go func() {
		defer close(watched)
		for {
			f, err := stream.Recv()
			if err != nil {
				return
			}
			frames.Add(1)
			if f.Form == donav1.ConfigSnapshot_FORM_DELTA {
				deltas.Add(1)
			}
		}
	}()
	t.Cleanup(func() { <-watched })
	systest.Until(t, "the first frame", func() bool { return frames.Load() > 0 })
	last, since := int64(0), time.Now()
	systest.Until(t, "windows to be back at their shortest", func() bool {
		if n := frames.Load(); n != last {
			last, since = n, time.Now()
		}
		return time.Since(since) > 2500*time.Millisecond // the window resets after 2 s without a frame
	})

	begin, frames0 := time.Now(), frames.Load()
	var changes, pauses atomic.Int64
	var flap sync.WaitGroup
	flapping, stop := context.WithCancel(ctx)
	defer flap.Wait()
	defer stop()
	for n := range 4 {
		flap.Go(func() {
			for flapping.Err() == nil {
				if err := registerAndLeave(ctx, api, fmt.Sprint("flap", n)); err != nil {
					t.Errorf("an endpoint that comes and goes: %v", err)
					return
				}
				changes.Add(2)
				_ = backoff.Sleep(ctx, 25*time.Millisecond)
			}
		})
	}
	flap.Go(func() {
		for n := uint32(0); flapping.Err() == nil; n++ {
			began := time.Now()
			if err := set("web", 1+n%99); err != nil { // 0 is a kill switch, which is never coalesced
				t.Errorf("a flag: %v", err)
				return
			}
			changes.Add(1)
			_ = backoff.Sleep(ctx, 25*time.Millisecond)
			if time.Since(began) > 400*time.Millisecond {
				pauses.Add(1)
			}
		}
	})
	// Each change of the calm service must arrive while the other is still flapping.
	for n := uint32(2); !t.Failed() && (time.Since(begin) < 10*time.Second || changes.Load() < 200); n++ {
		before := calm.Status().Version
		systest.Must(t, set("calm", 1+n%99))
		systest.Until(t, "the change of the calm service", func() bool { return calm.Status().Version > before })
		_ = backoff.Sleep(ctx, 700*time.Millisecond)
	}
	stop()
	flap.Wait()
	took, sent := time.Since(begin), frames.Load()-frames0
	t.Logf("%d changes in %v: %d frames, %d of all were deltas", changes.Load(), took.Round(time.Millisecond), sent, deltas.Load())
	// If a busy machine pauses the changes for the longest window, 450 ms, the host starts
	// again with five shorter windows and up to four early frames.
	if most := int64(3*took.Seconds()) + 9*pauses.Load(); sent > most {
		t.Errorf("%d frames in %v with %d pauses, want at most %d", sent, took, pauses.Load(), most)
	}
	// Clients receive the final state.
	status, err := api.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
	systest.Must(t, err)
	systest.Until(t, "the last version", func() bool { return web.Status().Version >= status.Config.Version && web.Status().Endpoints == 3 })
	systest.Until(t, "the summary of watchers", func() bool {
		s, err := api.GetStatus(ctx, &donav1.GetStatusRequest{Service: "calm"})
		systest.Must(t, err)
		return s.Watchers.Connected == 1 && s.Watchers.OnCurrentVersion == 1
	})
}

func registerAndLeave(ctx context.Context, api donav1.ControlPlaneClient, id string) error {
	s, err := api.RegisterEndpoint(ctx, grpc.WaitForReady(true))
	if err != nil {
		return err
	}
	if err := s.Send(&donav1.EndpointHeartbeat{Service: "web", EndpointId: id, Address: "10.0.0.9:80", Variant: "v1", Region: "eu"}); err != nil {
		return err
	}
	if _, err := s.Header(); err != nil {
		return err
	}
	_, err = s.CloseAndRecv()
	return err
}
