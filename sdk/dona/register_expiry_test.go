package dona_test

import (
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// Only a takeover calls for the long backoff that keeps two processes from competing.
func TestRegistrationReturnsPromptlyAfterExpiry(t *testing.T) {
	for _, tc := range []struct {
		message, reason string
		prompt          bool
	}{
		{"register again", "expired", true},
		{"the lease has ended or was taken over: register again", "", false},
	} {
		synctest.Test(t, func(t *testing.T) {
			aborted, err := status.New(codes.Aborted, tc.message).WithDetails(&errdetails.ErrorInfo{Reason: tc.reason})
			if err != nil {
				t.Fatal(err)
			}
			var host *fakeHost
			n := &network{}
			defer n.serveAs(7, func(h *fakeHost) donav1.ControlPlaneServer {
				host, h.refuse = h, aborted.Err()
				return h
			})()
			c, err := dona.Dial(t.Context(), "host:7600", dona.WithDialer(n.dial), dona.WithRandom(func() float64 { return 0.9 }))
			if err != nil {
				t.Fatal(err)
			}
			defer func() { _ = c.Close() }()
			r := register(t, c, own)
			synctest.Wait()
			look(host, func() bool { host.refuse = nil; return true })
			time.Sleep(5 * time.Second)
			if back := r.Problem() == nil; back != tc.prompt {
				t.Errorf("%+v: registered within 5 s: %t", tc, back)
			}
		})
	}
}
