package callcounts

import (
	"time"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// AddOpinions adds a proxy's second opinions to the rollout that asked for them.
func AddOpinions(tx store.Tx, report *donav1.RehearsalReport, wall time.Time) error {
	if len(report.Opinions) == 0 {
		return nil
	}
	r := &statev1.Rollout{}
	if err := records.LoadOptional(tx, records.Key(report.Service), r); err != nil || !wantsOpinions(r, report) {
		return err
	}
	counts, err := LoadCounts(tx, report.Service, r)
	if err != nil || warmsUp(r, counts, wall) {
		return err
	}
	recorder, err := loadRecorder(tx, report.Service, r)
	if err != nil || recorder.Final != nil {
		return err
	}
	statuses := StatusesOf(r.Spec)
	for _, o := range report.Opinions {
		// A proxy may not know of an accepted difference yet, and does not know the explicit limits.
		symptom := classify.Code(o.GetCode())
		allowed := symptom == classify.None || classify.Covers(recorder.Accepted, symptom.String()+":"+classify.ExactPage(o.GetRoute(), o.GetQuery()))
		switch {
		case !validOpinions(o):
		case allowed, listsStatus(statuses.Success, &donav1.CallOutcome{Code: o.Code}):
			recorder.AddOpinions(&donav1.RouteOpinions{Route: o.Route, Query: o.Query, Normal: o.Normal, Agreed: o.Agreed, StableFailed: o.StableFailed})
		default:
			recorder.AddOpinions(o)
		}
	}
	return store.Save(tx, ComparisonKey(report.Service, r.GetId()), recorder.ComparisonState)
}

func wantsOpinions(r *statev1.Rollout, report *donav1.RehearsalReport) bool {
	spec := r.GetSpec()
	compares := records.Live(r) && spec.GetRehearse() && comparegate.Selected(spec)
	current := r.GetFirstWeightsVersion() != 0 && report.ConfigVersion >= r.GetFirstWeightsVersion()
	return compares && current && report.CanaryVariant == spec.GetCanaryVariant()
}

// warmsUp is also true before the first call, which starts the warm-up.
func warmsUp(r *statev1.Rollout, counts *statev1.StepCounts, wall time.Time) bool {
	end := counts.GetWarmupEndUnixMs()
	return wall.UnixMilli() < end || end == 0 && r.GetSpec().GetWarmupSeconds() > 0
}

func validOpinions(o *donav1.RouteOpinions) bool {
	validText := limits.Text(o.GetRoute(), classify.MaxRouteLen) == nil && limits.Text(o.GetCode(), limits.CodeLen) == nil
	largest := max(o.GetNormal(), o.GetDiffered(), o.GetAgreed(), o.GetStableFailed())
	return validText && o.GetRoute() != "" && largest <= limits.CountPerItem
}
