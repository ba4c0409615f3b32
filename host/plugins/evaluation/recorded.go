package evaluation

import (
	"context"
	"fmt"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// betweenRollouts is the rollout ID of a request whose canary is not being rolled out.
const betweenRollouts = "dry-run"

// An input is the request for one check.
type input struct {
	*pluginv1.EvaluateRequest
	recorded string // the past step whose traffic it has, if any
}

// inputs returns what each check of spec is called with. Between rollouts, there are no two
// variants to compare, so a past step supplies the traffic that the present lacks. Names, addresses
// and times stay current, so that a check of a backend still shows whether that has data now.
func (s *Service) inputs(ctx context.Context, spec *donav1.StartRolloutRequest) (inputs []input, err error) {
	var requests []*pluginv1.EvaluateRequest
	var records *pluginv1.RolloutRecords
	err = s.Store.View(ctx, func(tx store.ReadTx) (err error) {
		requests, err = s.Rollouts.DryRunRequests(tx, spec)
		if err != nil || len(requests) == 0 || requests[0].RolloutId != betweenRollouts {
			return err
		}
		records, _ = s.Rollouts.Records(tx, spec.Service) // a new service or a corrupt history must not prevent a trial
		return nil
	})
	step := healthyStep(records, comparegate.Selected(spec))
	for _, req := range requests {
		in := input{EvaluateRequest: req}
		if step != nil && !querylint.QueriesBackend(req.Query.Provider) {
			in.fillFrom(proto.CloneOf(step), comparegate.Selected(spec))
		}
		inputs = append(inputs, in)
	}
	return inputs, err
}

// healthyStep returns the step of the latest promoted rollout that has the most requests on both
// variants, or nil.
func healthyStep(records *pluginv1.RolloutRecords, withComparison bool) (best *pluginv1.EvaluateRequest) {
	onBoth := func(req *pluginv1.EvaluateRequest) uint64 {
		return min(req.GetCanary().GetRequests(), req.GetStable().GetRequests())
	}
	for _, record := range records.GetRollouts() {
		if record.Outcome != donav1.RolloutStatus_STATE_PROMOTED {
			continue
		}
		for _, step := range record.Steps {
			usable := step.Request.GetComparison() != nil || !withComparison
			if usable && onBoth(step.Request) > onBoth(best) {
				best = step.Request
			}
		}
		if best != nil {
			break
		}
	}
	return best
}

func (in *input) fillFrom(step *pluginv1.EvaluateRequest, withComparison bool) {
	idle := in.Canary.GetRequests() == 0
	if !idle && !withComparison {
		return
	}
	if idle {
		in.Canary, in.Stable = step.Canary, step.Stable
	}
	if withComparison {
		in.Comparison = step.Comparison
	}
	in.StepPercent = step.StepPercent
	in.recorded = fmt.Sprintf("with recorded traffic from step %d of the rollout of %s", step.StepIndex+1, step.CanaryVariant)
}
