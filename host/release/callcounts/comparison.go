package callcounts

import (
	"cmp"
	"time"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// ComparisonKey is the key of a rollout's comparison.
func ComparisonKey(service, id string) string { return "comparison/" + service + "/" + id }

// loadRecorder returns a rollout's comparison. A missing or corrupt one starts again.
func loadRecorder(tx store.ReadTx, service string, r *statev1.Rollout) (comparison.Recorder, error) {
	recorder := comparison.Recorder{ComparisonState: &statev1.ComparisonState{}}
	err := records.LoadOptional(tx, ComparisonKey(service, r.GetId()), recorder.ComparisonState)
	if err == nil && recorder.All == nil && recorder.Final == nil {
		var accepted []string
		accepted, err = records.AcceptedIn(tx, r)
		recorder = comparison.NewRecorder(append(verdict.PlanOf(r.GetSpec()).LimitedSymptoms(), accepted...))
	}
	recorder.BeginStep(time.UnixMilli(r.GetStepStartedUnixMs()))
	return recorder, err
}

// LoadComparison returns nil for a rollout without the compare gate.
func LoadComparison(tx store.ReadTx, service string, r *statev1.Rollout, wall time.Time) (*donav1.Comparison, error) {
	if !comparegate.Selected(r.GetSpec()) {
		return nil, nil
	}
	recorder, err := loadRecorder(tx, service, r)
	if err != nil || recorder.Final != nil {
		return recorder.Final, err
	}
	outcomes, err := LoadOutcomes(tx, service)
	summary, spec := recorder.Summary(wall), r.GetSpec()
	if stored := outcomes.find(r.GetId(), spec.GetCanaryVariant()); stored != nil {
		record := judge.Open(stored)
		record.Accept(records.Union(stored.Accepted, recorder.Accepted))
		record.Summarize(summary, spec.GetCanaryVariant(), spec.GetStableVariant(), wall)
		comparison.ExcuseMoves(summary, record.HasMoved)
	}
	return summary, cmp.Or(err, compareErrors(tx, service, r, summary))
}

// compareErrors adds the uncaught errors that are new in a rollout's canary.
func compareErrors(tx store.ReadTx, service string, r *statev1.Rollout, c *donav1.Comparison) error {
	printed, err := records.LoadAppErrors(tx, service)
	release := ReleaseOf(r)
	c.ErrorsCompared = printed.IsRead(release.Variant) && printed.IsRead(release.Earlier[0])
	if err != nil || !c.ErrorsCompared {
		return err
	}
	accepted, err := records.AcceptedIn(tx, r)
	for _, e := range printed.New(release.Variant, release.Earlier, accepted) {
		c.NewErrors = append(c.NewErrors, e.Error)
	}
	return err
}

// FinishComparison keeps only the summary of a rollout that has ended, without client hashes.
func FinishComparison(tx store.Tx, service string, r *statev1.Rollout, wall time.Time) error {
	summary, err := LoadComparison(tx, service, r, wall)
	if err != nil {
		return err
	}
	compares := summary != nil || r.GetSpec().GetRehearse()
	if compares && records.Promoted(r) {
		err = records.SaveAccepted(tx, service, r.GetSpec().GetCanaryVariant(), nil)
	}
	if err != nil || summary == nil {
		return err
	}
	return store.Save(tx, ComparisonKey(service, r.GetId()), &statev1.ComparisonState{Final: summary})
}

// addToComparison records the calls that the traffic split assigned at random.
func (b *Batch) addToComparison(tx store.Tx, r Rollout, counts *statev1.StepCounts) error {
	spec := r.Record.GetSpec()
	if !comparegate.Selected(spec) {
		return nil
	}
	var compared []comparison.Call
	for _, call := range b.Calls {
		sample, canary := call.GetSample(), call.GetVariant() == spec.GetCanaryVariant()
		gaveUp := call.GetCode() == classify.Abandoned && !sample.GetTest() && !sample.GetRepetition()
		if sample.GetUncounted() && !gaveUp {
			continue
		}
		one := comparison.Call{
			Canary: canary != sample.GetPinned(), Pinned: sample.GetPinned(), Share: sample.GetBasisPoints(), Client: sample.GetClient(), Count: 1,
			Sample: sample, Route: sample.GetRoute(), Code: call.GetCode(), Latency: time.Duration(call.GetLatencyUs()) * time.Microsecond,
			Note: b.notes[sample], Ended: time.UnixMilli(call.GetUnixMs()),
		}
		cannotSample := sample == nil && !call.GetSampling()
		if cannotSample && !call.GetLastResort() && ofStep(call, r.Record) {
			one.Unidentified = true
			one.Share = r.Share
			one.Count = countOf(call)
		}
		inRollout := (canary || call.GetVariant() == spec.GetStableVariant()) && ofRollout(call, r.Record)
		if one.Share > 0 && inRollout && !inWarmup(counts, call, b.Received) {
			one.Symptom = b.statuses.symptom(call)
			compared = append(compared, one)
		}
	}
	if len(compared) == 0 {
		return nil
	}
	recorder, err := loadRecorder(tx, b.Service, r.Record)
	if err != nil || recorder.Final != nil {
		return err
	}
	recorder.Add(compared, b.Received)
	return store.Save(tx, ComparisonKey(b.Service, r.Record.GetId()), recorder.ComparisonState)
}
