package rollout

import (
	"cmp"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// specOf is what a rollout keeps of its request: all that makes it the same.
func specOf(req *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	spec := limits.WithGate(req)
	spec.Supersede, spec.Retry = false, false
	spec.Overrides = nil
	return spec
}

// specFor is specOf with the settings that follow from the service being a queue worker.
func (c *Controller) specFor(tx store.ReadTx, req *donav1.StartRolloutRequest) (*donav1.StartRolloutRequest, error) {
	spec := specOf(req)
	worker, err := c.variants.IsWorker(tx, req.GetService())
	if err != nil || !worker {
		return spec, err
	}
	spec.Worker, spec.NoTraffic = true, true
	spec.StandbySeconds = new(uint32(0))                      // a standby would keep taking jobs
	spec.MaxCrashes = cmp.Or(spec.MaxCrashes, new(uint32(0))) // each crash may lose a job, and no caller retries it
	return spec, nil
}

// checkWorkerSettings rejects the settings that a queue worker could never satisfy.
func (c *Controller) checkWorkerSettings(tx store.ReadTx, req *donav1.StartRolloutRequest) error {
	requiresRequests := req.GetRehearse() || len(req.GetRoutes()) > 0 || req.GetWarmupSeconds() > 0
	if !requiresRequests {
		return nil
	}
	worker, err := c.variants.IsWorker(tx, req.GetService())
	if err != nil || !worker {
		return err
	}
	return precondition("service", "%s is a queue worker, which gets no requests: remove rehearse, routes and warmup from its rollout settings", req.GetService())
}
