package calls

import (
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/domain/verdict"
	"github.com/dodona-project/dodona/host/internal/state/rollouts"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// learningTime is how long a service that already has visitors is observed, until its usual pages are known.
const learningTime = 24 * time.Hour

// BakeKey is the key of what a service's calls have shown for its bakes.
func BakeKey(service string) string { return "bake/" + service }

// LoadBake returns an empty record for a service without the bake setting.
func LoadBake(tx store.ReadTx, service string) (*statev1.BakeCalls, error) {
	record := &statev1.BakeCalls{}
	return record, rollouts.LoadOptional(tx, BakeKey(service), record)
}

// SaveBake deletes a record that is no longer required.
func SaveBake(tx store.Tx, service string, record *statev1.BakeCalls) error {
	if !record.Enabled && record.Evidence == nil {
		return tx.Delete(BakeKey(service))
	}
	return store.Save(tx, BakeKey(service), record)
}

// EnableBake starts or stops remembering a service's usual pages, and reports whether that is a change.
func EnableBake(tx store.Tx, service string, enabled bool) (changed bool, err error) {
	record, err := LoadBake(tx, service)
	if err != nil || record.Enabled == enabled {
		return false, err
	}
	windows, err := tx.Scan(windowIndex(service), 0, store.MaxScore, 1)
	if err != nil {
		return false, err
	}
	record.Enabled = enabled
	if len(windows) > 0 {
		record.CompleteUnix = tx.Now().Add(learningTime).Unix()
	}
	return true, SaveBake(tx, service, record)
}

// StartBake replaces the evidence in a record with that of a variant that has had no calls yet.
// r is the rollout that promoted it.
func StartBake(record *statev1.BakeCalls, settings *donav1.BakeSettings, r *statev1.Rollout, wall time.Time) {
	usual := usualPages(record.Used, wall)
	unsampled := r.GetUsual().GetRequests() > 0 && r.GetUsual().GetSampled() == 0
	limit := verdict.PlanOf(r.GetSpec()).FailureLimit(&statev1.StepCounts{Stable: r.GetUsual()}, false)
	record.Evidence = &statev1.BakeEvidence{
		Spec: r.GetSpec(), Usual: usual, Unused: slices.Clone(usual), FailureLimit: limit,
		UsualUnknown:  unsampled || !record.Enabled || wall.Unix() < record.CompleteUnix,
		UsualNotFound: verdict.NotFoundRate(r.GetUsual()),
		Comparison:    comparison.NewRecorder(nil).ComparisonState,
	}
	UpdateBake(record.Evidence, settings)
}

// UpdateBake applies new settings, such as an accepted difference.
func UpdateBake(e *statev1.BakeEvidence, settings *donav1.BakeSettings) {
	e.Settings = settings
	e.Comparison.Accepted = append(verdict.PlanOf(e.Spec).LimitedSymptoms(), settings.Accepted...)
	e.Rates = nil
}

// addToBake records the sampled calls of a service with the bake setting.
func (b *Batch) addToBake(tx store.Tx) error {
	record, err := LoadBake(tx, b.Service)
	if err != nil || !record.Enabled && record.Evidence == nil {
		return err
	}
	settings, statuses := record.Evidence.GetSettings(), StatusesOf(record.Evidence.GetSpec())
	for _, outcome := range b.Calls {
		sample := outcome.GetSample()
		if sample == nil {
			continue
		}
		call := comparison.Call{
			Canary: outcome.GetVariant() == settings.GetVariant(), Count: 1, Sample: sample, Route: sample.GetRoute(),
			Code: outcome.GetCode(), Symptom: statuses.symptom(outcome), Latency: time.Duration(outcome.GetLatencyUs()) * time.Microsecond,
		}
		switch {
		case call.Canary:
			addBakingCall(record.Evidence, call, b.Received)
		case outcome.GetVariant() == settings.GetFallback():
			comparison.Bake{BakeEvidence: record.Evidence}.Add(call, b.Received)
		}
		if call.Served() {
			record.Used = noteUse(record.Used, call, b.Received)
		}
	}
	return SaveBake(tx, b.Service, record)
}

func addBakingCall(e *statev1.BakeEvidence, call comparison.Call, now time.Time) {
	bake, page := comparison.Bake{BakeEvidence: e}, pageOf(call)
	isCovered := func(other *statev1.UsedPage) bool { return covers(page, other) }
	accepted := !call.Served() && classify.Covers(e.Settings.GetAccepted(), call.Symptom.String()+":"+classify.ExactPage(call.Route, page.Query))
	switch {
	case call.Served(), accepted:
		e.Unused = slices.DeleteFunc(e.Unused, isCovered)
	case slices.ContainsFunc(e.Usual, isCovered): // a proxy forgets that when it restarts
		call.Sample = proto.CloneOf(call.Sample)
		call.Sample.WorksOnStable = true
	}
	bake.Add(call, now)
	if e.Rates == nil || call.IsWrite() {
		return
	}
	reads := e.Rates.Promoted
	reads.Total++
	if call.Symptom == classify.Failure && !accepted && bake.HasPairs(call) {
		reads.Failed++
		reads.Unusual++
	}
	if verdict.DiscardsBakeRates(e) {
		e.Rates = nil
	}
}

// addFallbackOpinions adds a proxy's second opinions to the bake that asked for them.
func addFallbackOpinions(tx store.Tx, report *donav1.RehearsalReport, wall time.Time) error {
	if len(report.FallbackOpinions) == 0 {
		return nil
	}
	record, err := LoadBake(tx, report.Service)
	e := record.Evidence
	if err != nil || e == nil || e.Settings.GetVariant() != report.BakingVariant {
		return err
	}
	for _, o := range report.FallbackOpinions {
		if !validOpinions(o) {
			continue
		}
		comparison.Bake{BakeEvidence: e}.AddOpinions(o, wall)
		if e.Rates == nil {
			e.Rates = &statev1.StandbyTrial{CountedSinceMs: wall.UnixMilli(), Promoted: &statev1.StandbyTrial_Calls{}, Standby: &statev1.StandbyTrial_Calls{}}
		}
		copies := e.Rates.Standby
		copies.Total += o.Differed + o.Agreed
		copies.Failed += o.StableFailed
		copies.Unusual += o.Agreed
	}
	return SaveBake(tx, report.Service, record)
}
