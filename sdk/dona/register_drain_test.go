package dona_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// drainHost responds with first, then with meanwhile for longer than a drain waits for a
// silent client, and then with the end of the drain. A nil status is an outage.
type drainHost struct {
	donav1.UnimplementedControlPlaneServer
	first, meanwhile *donav1.DrainStatus

	firstCall atomic.Pointer[time.Time]
	finished  atomic.Bool
}

func (h *drainHost) GetDrainStatus(context.Context, *donav1.GetDrainStatusRequest) (*donav1.DrainStatus, error) {
	switch {
	case h.firstCall.CompareAndSwap(nil, new(time.Now())):
		return h.first, nil
	case time.Since(*h.firstCall.Load()) > 8*time.Second:
		h.finished.Store(true)
		return &donav1.DrainStatus{Withdrawn: true}, nil
	case h.meanwhile == nil:
		return nil, status.Error(codes.Unavailable, "restarting")
	}
	return h.meanwhile, nil
}

func TestDrainOutlastsAnOutage(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	t.Parallel()
	missing := &donav1.DrainStatus{Withdrawn: true, PendingClients: 1, MissingClients: 1}
	for name, h := range map[string]*drainHost{
		"of a host with calls in flight": {first: &donav1.DrainStatus{Withdrawn: true, BusyClients: 1}},
		"of a client":                    {first: missing, meanwhile: missing},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			listener, err := net.Listen("tcp", "127.0.0.1:0")
			if err != nil {
				t.Fatal(err)
			}
			server := grpc.NewServer()
			donav1.RegisterControlPlaneServer(server, h)
			go func() { _ = server.Serve(listener) }() // returns after Stop
			defer server.Stop()

			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
			defer cancel()
			err = register(t, dial(t, listener.Addr().String()), own).DrainAndWait(ctx)
			if err != nil || !h.finished.Load() {
				t.Errorf("the drain gave up early; error: %v", err)
			}
		})
	}
}
