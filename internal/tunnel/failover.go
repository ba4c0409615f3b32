package tunnel

import (
	"context"
	"errors"
	"time"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

const (
	maxAttempts = 16

	// failoverTimeout is how long attempts may start. It outlasts three endpoints that do not respond.
	failoverTimeout = 4 * connectTimeout

	// switchDelay is how much later than a former primary a caller may learn of a switch.
	switchDelay = 2 * time.Second
)

// failover chooses the further endpoints for a connection that none has accepted yet.
type failover struct {
	service  *client.Service
	deadline time.Time
	tried    []string
}

func newFailover(service *client.Service) failover {
	return failover{service: service, deadline: time.Now().Add(failoverTimeout)}
}

// next returns an untried endpoint of a balanced service, or the primary if that has changed.
func (f *failover) next(ctx context.Context, failed *client.Pick, cause error) (_ client.Pick, found bool) {
	endpoint := failed.Endpoint.ID
	f.tried = append(f.tried, endpoint)
	if len(f.tried) == maxAttempts || time.Now().After(f.deadline) || inflight.Exhausted(cause) {
		return client.Pick{}, false
	}
	if f.service.Settings().Connection.GetBalanced() {
		pick, err := f.service.Failover(ctx, decide.Request{Tried: f.tried}, failed.Decision)
		return pick, err == nil
	}
	if _, isFenced := errors.AsType[fenceRefusal](cause); isFenced {
		f.awaitSwitch(ctx, endpoint)
	}
	if !errors.Is(cause, errSwitched) && !isReplaced(f.service, endpoint) {
		return client.Pick{}, false
	}
	pick, err := f.service.Pick(ctx, decide.Request{})
	return pick, err == nil
}

func (f *failover) awaitSwitch(ctx context.Context, endpoint string) {
	ctx, cancel := context.WithTimeout(ctx, switchDelay)
	defer cancel()
	awaitReplaced(ctx, f.service, endpoint)
}

// awaitReplaced reports whether another endpoint has become the primary before ctx ended.
func awaitReplaced(ctx context.Context, service *client.Service, endpoint string) bool {
	for {
		changed := service.Changed()
		if isReplaced(service, endpoint) {
			return true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		}
	}
}

func isReplaced(service *client.Service, endpoint string) bool {
	primary := service.Settings().Connection.GetPrimary()
	return primary != "" && primary != endpoint
}
