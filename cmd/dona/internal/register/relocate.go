package register

import (
	"context"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/process/polling"
	"github.com/dodona-project/dodona/sdk/dona"
)

const addressInterval = time.Second

// relocation ends monitor because the application has a new address, or a new exposed one.
type relocation struct {
	endpoint dona.OwnEndpoint
	health   Health
}

func (r *relocation) Error() string { return "the address changed to " + r.endpoint.Address }

// watchAddress reports the first change of the address.
func (s *supervisor) watchAddress(ctx context.Context, changes chan<- *relocation) {
	for s.Relocate != nil && backoff.Sleep(ctx, polling.Until(addressInterval)) == nil {
		if endpoint, health, moved := s.Relocate(ctx); moved {
			changes <- &relocation{endpoint, health}
			return
		}
	}
}

// relocate deregisters the old address. The next passing health check registers the new one.
func (s *supervisor) relocate(ctx context.Context, to *relocation) {
	if to.endpoint.Address != s.Endpoint.Address {
		s.Log.Info("this machine's address has changed", "from", s.Endpoint.Address, "to", to.endpoint.Address)
	}
	s.deregister(ctx, s.registration, s.starting)
	if to.endpoint.TCP { // it is the same database, so it keeps its role
		to.endpoint.FormerID = s.Endpoint.ID
	}
	s.Endpoint, s.Health, s.registration, s.starting = to.endpoint, to.health, nil, nil
}
