package workload

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Fleet is a set of endpoints of one variant.
type Fleet struct {
	Registered atomic.Int64 // endpoints that have an open stream
}

// StartFleet starts n endpoints that send heartbeats until ctx ends, and register
// again when their stream breaks.
func StartFleet(ctx context.Context, t *testing.T, client donav1.ControlPlaneClient, variant string, n int) *Fleet {
	f := &Fleet{}
	for i := range n {
		first := &donav1.EndpointHeartbeat{Service: "web", EndpointId: fmt.Sprintf("%s-%03d", variant, i), Address: fmt.Sprintf("10.0.0.%d:80", i%250+1), Variant: variant, Region: "eu"}
		background(t, func() {
			for ctx.Err() == nil {
				f.register(ctx, client, first)
				_ = backoff.Sleep(ctx, time.Duration(50+i)*time.Millisecond)
			}
		})
	}
	return f
}

// register runs one stream until it breaks.
func (f *Fleet) register(ctx context.Context, client donav1.ControlPlaneClient, first *donav1.EndpointHeartbeat) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	s, err := client.RegisterEndpoint(ctx, grpc.WaitForReady(true))
	if err != nil || s.Send(first) != nil {
		return
	}
	if _, err := s.Header(); err != nil {
		return
	}
	f.Registered.Add(1)
	defer f.Registered.Add(-1)
	gone := make(chan struct{}) // the host responds only when the stream ends
	go func() { _ = s.RecvMsg(&donav1.RegisterAck{}); close(gone) }()
	defer func() { cancel(); <-gone }()
	tick := time.NewTicker(400 * time.Millisecond)
	defer tick.Stop()
	for n := uint64(1); ; n++ {
		select {
		case <-ctx.Done():
			return
		case <-gone:
			return
		case <-tick.C:
			if s.Send(&donav1.EndpointHeartbeat{Sequence: n}) != nil {
				return
			}
		}
	}
}
