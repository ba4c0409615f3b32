package dona_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// A freezingHost serves the first registration, and never responds to another.
type freezingHost struct {
	*fakeHost
	registrations atomic.Int32
}

func (h *freezingHost) RegisterEndpoint(stream donav1.ControlPlane_RegisterEndpointServer) error {
	if h.registrations.Add(1) == 1 {
		return h.fakeHost.RegisterEndpoint(stream)
	}
	<-stream.Context().Done()
	return stream.Context().Err()
}

func TestRetryOfADeregistrationLeavesTimeForTheCaller(t *testing.T) {
	for timeout, want := range map[time.Duration]time.Duration{
		500 * time.Millisecond: 250 * time.Millisecond,
		time.Second:            500 * time.Millisecond,
		time.Minute:            time.Second,
	} {
		synctest.Test(t, func(t *testing.T) {
			host := &freezingHost{}
			n := &network{}
			defer n.serveAs(7, func(h *fakeHost) donav1.ControlPlaneServer {
				host.fakeHost = h
				h.losesLeave.Store(true)
				return host
			})()
			c, err := dona.Dial(t.Context(), "host:7600", dona.WithDialer(n.dial))
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = c.Close() }()
			r := register(t, c, own)
			synctest.Wait()

			ctx, cancel := context.WithTimeout(t.Context(), timeout)
			defer cancel()
			began := time.Now()
			err = r.Close(ctx)
			if took := time.Since(began); err != nil || took != want {
				t.Errorf("with a timeout of %v, Close returned %v after %v, want nil after %v", timeout, err, took, want)
			}
			if host.registrations.Load() != 2 || r.Problem() == nil {
				t.Errorf("got %d streams and the problem %v, want one retry and its error", host.registrations.Load(), r.Problem())
			}
		})
	}
}
