package singlehost

import (
	"context"
	"math/rand/v2"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The host is killed at random moments under load, also during startup.
func TestKillUnderLoad(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	tr := workload.StartTraffic(t, h, workload.Load{Endpoints: 10, Flags: 4, Watchers: 6})
	tr.Watchers.AwaitEndpoints(t, 20)
	tr.StartDeciding(h)
	rng := rand.New(rand.NewPCG(1, 7))
	var instants []time.Duration
	for round := range killRounds() {
		at := time.Duration(rng.IntN(2500)) * time.Millisecond
		instants = append(instants, at)
		_ = backoff.Sleep(t.Context(), at)
		h.Kill()
		tr.Verify(ledger.Verify(t, h))
		if round%4 == 3 { // kill it again during startup
			h.Launch()
			_ = backoff.Sleep(t.Context(), time.Duration(rng.IntN(200))*time.Millisecond)
			h.Kill()
			tr.Verify(ledger.Verify(t, h))
		}
		h.Launch()
		awaitFullSnapshot(t, h)
		h.Serve()
		if t.Failed() {
			t.Fatalf("round %d; killed after %v", round, instants)
		}
	}
	tr.AwaitRollouts(2)
	tr.Watchers.AwaitEndpoints(t, 20)
	tr.Stop()
	h.Kill()
	tr.Verify(ledger.Verify(t, h))
}

func killRounds() int {
	switch {
	case !systest.Faults:
		return 2
	case systest.Repeat:
		return 100
	}
	return 10
}

// awaitFullSnapshot checks that a new client's first frame is a full snapshot.
func awaitFullSnapshot(t *testing.T, h *systest.Host) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), systest.Patience)
	defer cancel()
	conn := h.Dial()
	defer conn.Close()
	stream, err := donav1.NewControlPlaneClient(conn).WatchConfig(ctx, &donav1.WatchConfigRequest{Service: "web", ClientId: "new"}, grpc.WaitForReady(true))
	systest.Must(t, err)
	if frame, err := stream.Recv(); frame.GetForm() != donav1.ConfigSnapshot_FORM_FULL {
		t.Fatalf("the first frame is %v, %v", frame.GetForm(), err)
	}
}
