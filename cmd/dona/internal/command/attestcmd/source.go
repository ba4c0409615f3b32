package attestcmd

import (
	"context"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// indexTimeout is the least time for an index. The host first waits for the callers' reports and
// adds totals; with less time, healthy callers would be open gaps.
const indexTimeout = 45 * time.Second

// hostSource is the attestset.Source of a connection, whose context it uses.
type hostSource struct{ conn *cliapp.Conn }

func (s hostSource) GetAttestation(_ context.Context, request *donav1.AttestationRequest) (*donav1.AttestationReply, error) {
	return callWithRetries(s.conn, "attestation of "+request.Service, s.conn.Control.GetAttestation, request)
}

func (s hostSource) GetAttestationIndex(_ context.Context, request *donav1.AttestationIndexRequest) (*donav1.AttestationIndexReply, error) {
	timeout := s.conn.Timeout
	defer func() { s.conn.Timeout = timeout }()
	s.conn.Timeout = max(timeout, indexTimeout) // no other call runs at this time
	return callWithRetries(s.conn, "attestation index", donav1.NewRegionsClient(s.conn.GRPC).GetAttestationIndex, request)
}

// callWithRetries repeats a call after transient errors, until the timeout has passed since the first.
func callWithRetries[Q, R any](c *cliapp.Conn, operation string, rpc func(context.Context, Q, ...grpc.CallOption) (R, error), request Q) (R, error) {
	var deadline time.Time
	var wait time.Duration
	for {
		reply, err := cliapp.Call(c, operation, rpc, request)
		if deadline.IsZero() {
			deadline = time.Now().Add(c.Timeout)
		}
		if !isTransient(err) || time.Now().After(deadline) {
			return reply, err
		}
		wait = backoff.Double(wait, 100*time.Millisecond, time.Second)
		if err := backoff.Sleep(c.Ctx, wait); err != nil {
			return reply, err
		}
	}
}

// isTransient includes the host's rate limit, which many short reports reach.
func isTransient(err error) bool {
	for _, kind := range []string{"RESOURCE_EXHAUSTED", "UNAVAILABLE", "AWAY", "ABORTED", "DEADLINE_EXCEEDED"} {
		if cliapp.HasKind(err, kind) {
			return true
		}
	}
	return false
}
