package rollout

import (
	"cmp"
	"context"
	"fmt"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/refusal"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	// preflightTimeout bounds the delay that a slow backend adds to a start.
	preflightTimeout = 2 * time.Second
	execProvider     = "exec"
)

// preflight tries each deciding query once and returns an error if a backend rejects one.
// An unreachable backend is not an error: the rollout will hold.
func (c *Controller) preflight(ctx context.Context, req *donav1.StartRolloutRequest) error {
	p, ok := c.o.Analyzer.(preflighter)
	if !ok {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, preflightTimeout+slack)
	defer cancel()
	errs := make([]error, len(req.GetAnalysis()))
	var trials sync.WaitGroup
	for i := range errs {
		q := asked(req, i)
		// The trial of a check that runs once could start its test, except with these providers.
		if q.Advisory || q.When != continuous && q.Provider != execProvider && q.Provider != defaultProvider {
			continue
		}
		trials.Go(func() {
			q.TimeoutMs = min(q.TimeoutMs, uint32(preflightTimeout.Milliseconds()))
			trial := &pluginv1.EvaluateRequest{
				Query: q, Service: req.GetService(), CanaryVariant: req.GetCanaryVariant(), StableVariant: req.GetStableVariant(),
				StepStartedAt: timestamppb.New(c.o.WallClock().Add(-time.Minute)),
			}
			c.expandQuery(trial)
			if err := p.Preflight(ctx, q.Provider, trial); err != nil {
				errs[i] = refusal.Field(fmt.Sprintf("analysis[%d]", i), "failed its preflight on host %s: %s", c.o.HostID, line(err.Error()))
			}
		})
	}
	trials.Wait()
	return cmp.Or(errs...)
}
