package dona

import (
	"context"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Service routes requests and evaluates flags for one service. Get it from [Client.Service].
type Service client.Service

func (s *Service) impl() *client.Service { return (*client.Service)(s) }

// Name returns the name of the service.
func (s *Service) Name() string { return s.impl().Name() }

// Ready waits for the first snapshot, which may have no endpoints. It comes from the disk cache if
// every host refuses the connection, or none sends one within 2 s. If ctx is done before there is
// any snapshot, the error wraps [ErrNoData].
func (s *Service) Ready(ctx context.Context) error { return s.impl().Ready(ctx) }

// Changed returns a channel that is closed at the next change: a new snapshot, a change of
// staleness, or a failed attempt to get the first snapshot. To miss no change, get the channel
// before you read the service's state.
func (s *Service) Changed() <-chan struct{} { return s.impl().Changed() }

// Endpoints returns the endpoints of the current snapshot, draining ones included. As
// a last resort, Pick may return others. Before the first snapshot it returns an error.
func (s *Service) Endpoints() ([]Endpoint, error) { return s.impl().Endpoints() }

// Status describes a service's snapshot and its connection to a host.
type Status struct {
	Version    uint64    // snapshot version; 0 = none
	Endpoints  int       // number of endpoints in the snapshot
	Stale      bool      // the client is not in sync with any host
	StaleSince time.Time // when the client lost its host, or when a cached snapshot was saved
	FromDisk   bool      // the snapshot is from the disk cache, and no host has confirmed it yet
	Host       string    // address of the host that serves the watch, or empty
	Problem    error     // why the watch is down or a snapshot was rejected; nil if healthy
}

// Status returns the current status.
func (s *Service) Status() Status { return Status(s.impl().Status()) }

// Explain routes a request by the current snapshot and returns a trace of each stage. Nothing
// is reported. It returns [ErrNoData] before the first snapshot.
func (s *Service) Explain(req Request) (*decide.Trace, error) { return s.impl().Explain(req) }

// Explain routes a request by a snapshot and returns a trace of each stage. It needs no client
// or host, and ignores the checksum. It returns an error if the snapshot is invalid.
func Explain(snapshot *donav1.ConfigSnapshot, req Request) (*decide.Trace, error) {
	return decide.Explain(snapshot, req)
}
