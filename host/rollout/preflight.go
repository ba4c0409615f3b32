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

// preflightTimeout bounds the delay that a slow backend adds to a start.
const preflightTimeout = 2 * time.Second

// preflight tries each query once and returns an error if a backend rejects one.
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
		trials.Go(func() {
			q := asked(req, i)
			q.TimeoutMs = min(q.TimeoutMs, uint32(preflightTimeout.Milliseconds()))
			err := p.Preflight(ctx, q.Provider, &pluginv1.EvaluateRequest{
				Query: q, Service: req.GetService(), CanaryVariant: req.GetCanaryVariant(), StableVariant: req.GetStableVariant(),
				StepStartedAt: timestamppb.New(c.o.WallClock().Add(-time.Minute)),
			})
			if err != nil {
				errs[i] = refusal.Field(fmt.Sprintf("analysis[%d]", i), "failed its preflight on host %s: %s", c.o.HostID, line(err.Error()))
			}
		})
	}
	trials.Wait()
	return cmp.Or(errs...)
}
