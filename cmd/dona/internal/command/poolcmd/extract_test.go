package poolcmd

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/testing/reasontest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// scriptedPool returns its results in order and repeats the last.
type scriptedPool struct {
	controlplanev1.PoolAdminClient
	results []error
	owned   uint32
}

func (p *scriptedPool) Extract(context.Context, *controlplanev1.ExtractRequest, ...grpc.CallOption) (*controlplanev1.ExtractResponse, error) {
	err := p.results[0]
	if len(p.results) > 1 {
		p.results = p.results[1:]
	}
	return &controlplanev1.ExtractResponse{}, err
}

func (p *scriptedPool) ListWorkers(context.Context, *controlplanev1.ListWorkersRequest, ...grpc.CallOption) (*controlplanev1.ListWorkersResponse, error) {
	return &controlplanev1.ListWorkersResponse{Workers: []*controlplanev1.WorkerStatus{{OwnedProxies: p.owned}}}, nil
}

func TestExtractWaits(t *testing.T) {
	const timeout = 30 * time.Second
	var (
		draining = reasontest.Error(codes.ResourceExhausted, protocol.ProxiesDraining, "no proxy is free, healthy and valid for long enough; matching proxies are being drained from workers, try again")
		loading  = reasontest.Error(codes.Unavailable, protocol.NoCredentials, "this host lacks the credentials for the free proxies; check its log or try another host")
		replay   = reasontest.Error(codes.Unavailable, protocol.NoCredentials, "this host does not have the credentials for these proxies yet; retry the same request")
	)
	for name, c := range map[string]struct {
		pool scriptedPool
		ok   bool
		wait time.Duration
	}{
		"credentials arrive":              {scriptedPool{results: []error{loading, replay, nil}}, true, time.Second},
		"credentials never arrive":        {scriptedPool{results: []error{loading}}, false, timeout},
		"drain, then credentials":         {scriptedPool{results: []error{draining, loading, nil}, owned: 1}, true, time.Second},
		"drain ends before it is queried": {scriptedPool{results: []error{draining, nil}}, true, 0},
		"drain never ends":                {scriptedPool{results: []error{draining}, owned: 1}, false, timeout},
		"nothing to drain":                {scriptedPool{results: []error{draining}}, false, 0},
		"other error":                     {scriptedPool{results: []error{status.Error(codes.Unavailable, "stopping"), nil}}, false, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				start := time.Now()
				_, err := extract(&cliapp.Conn{Ctx: t.Context(), Pool: &c.pool, Timeout: timeout}, &controlplanev1.ExtractRequest{})
				if waited := time.Since(start).Truncate(time.Second); (err == nil) != c.ok || waited != c.wait {
					t.Errorf("got %v after %v, want success %v after %v", err, waited, c.ok, c.wait)
				}
			})
		})
	}
}
