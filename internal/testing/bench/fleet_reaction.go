package main

import (
	"cmp"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// reactionTimes returns the median seconds that services with traffic take to drain an endpoint,
// and to roll back badVariant. It uses the threshold gate.
func (s *site) reactionTimes(services int) (drain, rollback float64, err error) {
	const settle = 4 * time.Second // until the callers delay their reports again
	drains, rollbacks := make([]float64, services), make([]float64, services)
	err = spread(services, 17*time.Second, func(i int) error {
		name := serviceName(i)
		owner, err := s.client(name)
		if err != nil {
			return err
		}
		extra, err := owner.Register(s.ctx, dona.OwnEndpoint{Service: name, ID: "extra", Address: endpointAddress, Variant: "v1", Region: fleetRegion})
		_, weightsErr := s.admin.SetWeights(s.ctx, &donav1.SetWeightsRequest{Service: name, Shares: []*donav1.VariantShare{{Variant: "v1", BasisPoints: 10_000}}})
		if err := cmp.Or(err, weightsErr, s.register(owner, name, "canary", badVariant)); err != nil {
			return err
		}
		time.Sleep(settle)
		begin := time.Now()
		if err := extra.DrainAndWait(s.ctx); err != nil {
			return err
		}
		drains[i] = time.Since(begin).Seconds()
		time.Sleep(settle)
		if _, err := s.admin.StartRollout(s.ctx, &donav1.StartRolloutRequest{
			Service: name, StableVariant: "v1", CanaryVariant: badVariant, Steps: []uint32{25, 100}, StepSeconds: 3600, MaxErrorPercent: 5, MinRequests: 20,
			MinCapacityPercent: new(uint32(0)),
		}); err != nil {
			return err
		}
		begin = time.Now()
		defer func() { rollbacks[i] = time.Since(begin).Seconds() }()
		return s.awaitVerdict(name, badVariant, 100*time.Millisecond)
	})
	return median(drains), median(rollbacks), err
}
