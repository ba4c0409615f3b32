package rollout

import (
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func comparisonKey(service, id string) string { return "comparison/" + service + "/" + id }

// loadRecorder returns a rollout's comparison. A missing or corrupt one starts again.
func loadRecorder(tx store.ReadTx, service string, r *statev1.Rollout) (comparison.Recorder, error) {
	recorder := comparison.Recorder{ComparisonState: &statev1.ComparisonState{}}
	err := loadOptional(tx, comparisonKey(service, r.GetId()), recorder.ComparisonState)
	if err == nil && recorder.All == nil && recorder.Final == nil {
		var accepted acceptedDifferences
		accepted, err = loadAccepted(tx, service)
		recorder = comparison.NewRecorder(append(planOf(r.GetSpec()).limitedSymptoms(), accepted.of(r.GetSpec().GetCanaryVariant())...))
	}
	recorder.BeginStep(time.UnixMilli(r.GetStepStartedUnixMs()))
	return recorder, err
}

// limitedSymptoms lists the symptoms for which an explicit limit replaces the comparison.
func (p Plan) limitedSymptoms() (symptoms []string) {
	if p.limitsErrors() || p.hasSequential() {
		symptoms = append(symptoms, comparison.Failure.String())
	}
	if p.spec.GetMaxLatencyMs() > 0 || p.spec.GetMaxLatencyRatio() > 0 {
		symptoms = append(symptoms, comparison.Slow.String())
	}
	return symptoms
}

// loadComparison returns nil for a rollout with another gate.
func (c *Controller) loadComparison(tx store.ReadTx, service string, r *statev1.Rollout) (*donav1.Comparison, error) {
	if !comparison.Selected(r.GetSpec()) {
		return nil, nil
	}
	recorder, err := loadRecorder(tx, service, r)
	if err != nil {
		return nil, err
	}
	return recorder.Summary(c.o.WallClock()), nil
}

// finishComparison keeps only the summary of a rollout that has ended, without client hashes.
func (c *Controller) finishComparison(tx store.Tx, service string, r *statev1.Rollout) error {
	summary, err := c.loadComparison(tx, service, r)
	if summary == nil {
		return err
	}
	if phaseOf(r.GetState()) == Promoted {
		if err := saveAccepted(tx, service, r.GetSpec().GetCanaryVariant(), nil); err != nil {
			return err
		}
	}
	return store.Save(tx, comparisonKey(service, r.GetId()), &statev1.ComparisonState{Final: summary})
}

// addToComparison records the calls of a running rollout that can be compared.
func addToComparison(tx store.Tx, service string, r *statev1.Rollout, counts *statev1.StepCounts, calls []*donav1.CallOutcome, wall time.Time) error {
	s, err := stateOf(r)
	if err != nil || !comparison.Selected(r.GetSpec()) {
		return err
	}
	statuses := classifierOf(r.GetSpec())
	var compared []comparison.Call
	for _, call := range calls {
		sample, canary := call.GetSample(), call.GetVariant() == s.Plan.Canary
		one := comparison.Call{
			Canary: canary != sample.GetPinned(), Pinned: sample.GetPinned(), Share: sample.GetBasisPoints(), Client: sample.GetClient(), Count: 1,
			Route: sample.GetRoute(), Code: call.GetCode(), Latency: time.Duration(call.GetLatencyUs()) * time.Microsecond,
		}
		if sample == nil && !call.GetSampling() && !call.GetLastResort() && ofStep(call, r) {
			one.Unidentified, one.Share, one.Count = true, s.share(), countOf(call)
		}
		if one.Share > 0 && (canary || call.GetVariant() == s.Plan.Stable) && ofRollout(call, r) && !inWarmup(counts, call, wall) {
			one.Symptom = statuses.symptom(call)
			compared = append(compared, one)
		}
	}
	if len(compared) == 0 {
		return nil
	}
	recorder, err := loadRecorder(tx, service, r)
	if err != nil || recorder.Final != nil {
		return err
	}
	recorder.Add(compared, wall)
	return store.Save(tx, comparisonKey(service, r.GetId()), recorder.ComparisonState)
}
