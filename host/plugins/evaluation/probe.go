package evaluation

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// ProbeName selects a service's health probe in EvaluateChecksRequest.run, and names its results.
	ProbeName = "probe"

	maxProbedEndpoints = 16 // of one service
)

// Probes is the service plane's part in the dry run of a probe.
type Probes interface {
	InFile(ctx context.Context, tx store.ReadTx, policy *donav1.SetServicePolicyRequest) (healthcheck.Scope, error)
	Targets(tx store.ReadTx, service string) ([]healthcheck.Target, error)
}

var probeVerdicts = map[controlplanev1.HealthObservation_Result]donav1.Verdict{
	controlplanev1.HealthObservation_RESULT_SUCCESS: donav1.Verdict_VERDICT_PASS,
	controlplanev1.HealthObservation_RESULT_FAILURE: donav1.Verdict_VERDICT_BREACH,
}

// addProbe checks some endpoints of each variant once. The results do not affect their health.
func (o *operation) addProbe(ctx context.Context, policy *donav1.SetServicePolicyRequest) error {
	var targets []healthcheck.Target
	var how healthcheck.Scope
	if err := o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		if how, err = o.Probes.InFile(ctx, tx, policy); err != nil {
			return err
		}
		targets, err = o.Probes.Targets(tx, policy.Service)
		return err
	}); err != nil {
		return err
	}
	if len(targets) == 0 {
		o.calls = append(o.calls, func() *donav1.CheckEvaluation {
			return &donav1.CheckEvaluation{Service: policy.Service, Name: ProbeName, Detail: "the service has no endpoint to check"}
		})
	}
	if len(targets) > maxProbedEndpoints {
		o.warn(fmt.Sprintf("the probe checks only %d of the %d endpoints of %s", maxProbedEndpoints, len(targets), policy.Service))
	}
	for _, target := range spreadOverVariants(targets) {
		o.calls = append(o.calls, func() *donav1.CheckEvaluation { return o.probe(ctx, policy.Service, how, target) })
	}
	return nil
}

// spreadOverVariants takes one endpoint of each variant in turn, up to the limit.
func spreadOverVariants(targets []healthcheck.Target) []healthcheck.Target {
	counts, turns := map[string]int{}, map[string]int{}
	for _, t := range targets {
		turns[t.ID] = counts[t.Variant]
		counts[t.Variant]++
	}
	slices.SortStableFunc(targets, func(a, b healthcheck.Target) int { return cmp.Compare(turns[a.ID], turns[b.ID]) })
	return targets[:min(len(targets), maxProbedEndpoints)]
}

func (o *operation) probe(ctx context.Context, service string, how healthcheck.Scope, target healthcheck.Target) *donav1.CheckEvaluation {
	observed := o.Checker.Check(ctx, service, how, target)
	return &donav1.CheckEvaluation{
		Service: service, Name: ProbeName, CanaryVariant: target.Variant,
		Verdict: cmp.Or(probeVerdicts[observed.Result], donav1.Verdict_VERDICT_MISSING),
		Detail:  target.Address + ": " + cmp.Or(observed.Detail, "no detail"),
	}
}
