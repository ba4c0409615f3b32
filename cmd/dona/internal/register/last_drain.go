package register

import (
	"context"
	"errors"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/sdk/dona"
)

var errLastDrain = errors.New("--last-drain-timeout expired, and no other endpoint can serve")

// limitLastDrain cancels a drain that has outlasted LastDrainTimeout as soon as the service has no
// endpoint for new requests. Without a current snapshot that lists the endpoints, the drain continues.
func (s *supervisor) limitLastDrain(ctx context.Context, cancel context.CancelCauseFunc) {
	if s.LastDrainTimeout == 0 || backoff.Sleep(ctx, s.LastDrainTimeout) != nil {
		return
	}
	service := s.Client.Service(s.Endpoint.Service)
	for {
		changed := service.Changed()
		trace, err := service.Explain(dona.Request{})
		nothingServes := err == nil && trace.Result.Error != "" && !trace.Unplaced
		if nothingServes && !service.Status().Stale {
			cancel(errLastDrain)
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}
