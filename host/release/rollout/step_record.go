package rollout

import (
	"cmp"
	"math"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxStepsSize bounds the recorded steps of one rollout, in bytes. The records of all kept
// rollouts fit in one response.
const maxStepsSize = 192 << 10

func stepsKey(service, id string) string { return "steps/" + service + "/" + id }

// extendRange adds the result's value to those that were judged in the same step. During a query's
// delay, only the upper bound applies, so the range has no minimum of its own yet.
func (r Result) extendRange(last *statev1.QueryResult) (values *pluginv1.ValueRange) {
	if int(last.GetStepIndex()) == r.Step {
		values = last.GetValues()
	}
	v := r.Took.Value
	judged := r.Took.HasValue && r.Took.Verdict != Missing && !math.IsNaN(v)
	isEarly, wasEarly := r.Began.Before(r.settles), units.FromMS(last.GetBeganMs()).Before(r.settles)
	switch {
	case !judged && wasEarly && !isEarly:
		return nil
	case !judged:
		return values
	case values == nil:
		return &pluginv1.ValueRange{Min: v, Max: v}
	case wasEarly:
		return &pluginv1.ValueRange{Min: v, Max: max(values.Max, v)}
	default:
		return &pluginv1.ValueRange{Min: min(values.Min, v), Max: max(values.Max, v)}
	}
}

// recordStep keeps the evidence of the step that a decision ends, if it ends one.
func (c *Controller) recordStep(tx store.Tx, service string, s *scene, d Decision) error {
	measuring := func(s State) bool { return s.inStep() && s.deferred == 0 }
	if !measuring(s.state) || measuring(d.Next) && !d.NewStep {
		return nil
	}
	var record pluginv1.RolloutRecord
	req, err := c.stepRequest(tx, service, s.record, s.counts)
	if err := cmp.Or(err, records.LoadOptional(tx, stepsKey(service, s.state.ID), &record)); err != nil {
		return err
	}
	req.StepPercent, req.ReplayUntil, req.DryRun = s.state.Percent(), timestamppb.New(c.o.WallClock()), true
	step := &pluginv1.StepRecord{Request: req, Values: map[string]*pluginv1.ValueRange{}}
	for i, result := range s.evidence.Results {
		if result.values == nil || result.Step != s.state.Step {
			continue
		}
		q := s.state.Plan.Queries[i]
		lowest := Check{Began: result.Began, Value: result.values.Min, HasValue: true}
		if !s.state.tooEarly(q, lowest, tx.Now()) {
			step.Values[q.Name] = result.values
		}
	}
	record.Steps = append(record.Steps, step)
	for proto.Size(&record) > maxStepsSize {
		record.Steps = record.Steps[1:]
	}
	return store.Save(tx, stepsKey(service, s.state.ID), &record)
}

// Records returns the evidence of the service's ended rollouts, newest first.
func (c *Controller) Records(tx store.ReadTx, service string) (*pluginv1.RolloutRecords, error) {
	history, err := c.History(tx, service)
	all := &pluginv1.RolloutRecords{}
	for _, past := range history {
		if phaseOf(past.Status.State).Live() {
			continue
		}
		record, recorded := &pluginv1.RolloutRecord{}, map[uint32]bool{}
		err = cmp.Or(err, records.LoadOptional(tx, stepsKey(service, past.Status.Id), record))
		for _, step := range record.Steps {
			recorded[step.Request.GetStepIndex()] = true
		}
		if past.Status.StepStartedUnix != 0 {
			record.LostSteps = uint32(max(0, int(past.Status.StepIndex)+1-len(recorded)))
		}
		record.Id, record.CanaryVariant, record.Outcome = past.Status.Id, past.Status.CanaryVariant, past.Status.State
		all.Rollouts = append(all.Rollouts, record)
	}
	return all, err
}
