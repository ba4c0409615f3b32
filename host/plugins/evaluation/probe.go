package evaluation

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/probe"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	// ProbeName selects a service's health probe in EvaluateChecksRequest.run, and names its results.
	ProbeName = "probe"

	maxProbedEndpoints = 16 // of one service
)

var probeVerdicts = map[controlplanev1.HealthObservation_Result]donav1.Verdict{
	controlplanev1.HealthObservation_RESULT_SUCCESS: donav1.Verdict_VERDICT_PASS,
	controlplanev1.HealthObservation_RESULT_FAILURE: donav1.Verdict_VERDICT_BREACH,
}

// addProbe checks some endpoints of each variant once. The results do not affect their health.
func (o *operation) addProbe(ctx context.Context, policy *donav1.SetServicePolicyRequest) error {
	var targets []healthcheck.Target
	if err := o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		targets, err = o.Endpoints(tx, policy.Service)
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
		o.calls = append(o.calls, func() *donav1.CheckEvaluation { return o.probe(ctx, policy, target) })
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

func (o *operation) probe(ctx context.Context, policy *donav1.SetServicePolicyRequest, target healthcheck.Target) *donav1.CheckEvaluation {
	req := &pluginv1.CheckRequest{
		EndpointAddress: target.Address, Level: controlplanev1.CheckLevel_CHECK_LEVEL_BASIC,
		Timeout: durationpb.New(o.ProbeTimeout), Service: policy.Service, Variant: target.Variant,
	}
	_ = json.Unmarshal([]byte(target.Labels), &req.Labels)    // it is empty without labels
	_ = o.Plugins.Await(ctx, plugins.KindProbe, policy.Probe) // it starts on first use; the check reports a failure
	ctx, cancel := context.WithTimeout(ctx, o.ProbeTimeout+probe.Slack)
	defer cancel()
	observed, err := probe.New(o.Plugins).Check(ctx, policy.Probe, policy.ProbeConfig, req)
	if err != nil {
		observed.Detail = cmp.Or(observed.Detail, err.Error())
	}
	return &donav1.CheckEvaluation{
		Service: policy.Service, Name: ProbeName, CanaryVariant: target.Variant,
		Verdict: cmp.Or(probeVerdicts[observed.Result], donav1.Verdict_VERDICT_MISSING),
		Detail:  target.Address + ": " + cmp.Or(observed.Detail, "no detail"),
	}
}
