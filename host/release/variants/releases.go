package variants

import (
	"cmp"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/afterpromotion"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/evidence/judge"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// Without a bake, a warning keeps a standby for this long after the latest failure, and for
	// maxWarnedStandby after the promotion.
	warningLifetime  = time.Hour
	maxWarnedStandby = 24 * time.Hour
	// keyChangeTime is how long callers may still hash their clients with the previous rollout's key.
	keyChangeTime = 3 * time.Second

	ownCheckDecides = "your own check decides"
)

type phase int

const (
	inSteps phase = iota
	inStandby
	inBake
	afterRollback // from a bake; the old version has the role of the new one
)

// A release is a variant whose routes are evaluated. The rule is the same in every phase. They differ
// only in where traffic may go.
type release struct {
	callcounts.Release
	phase    phase
	accepted []string
	// The variants that a test may send requests to. Without the first, there are only warnings.
	reads, writes string
	deadline      time.Time // until then, a warning keeps the earlier variants running
	// gateReplaced means that a user's plugin has promoted it, so the host acts only on server errors.
	gateReplaced bool
	crashes      verdict.LateCrashes

	// Only for messages:
	predecessor string // the variant that it replaced, unless a migration has made that unsuitable
	onlyWarns   string // why reads is empty, unless that variant has stopped
}

// wayBack is the variant that a rollback returns to. The direct predecessor suits the data best.
func (r release) wayBack() string { return cmp.Or(r.writes, r.reads, r.Earlier[0]) }

// mayAct reports whether a finding may cause a test or a rollback.
func (r release) mayAct(f judge.Finding) bool {
	if f.IsShape() && r.phase != inSteps { // callers may rely on the new shape by now
		return false
	}
	if r.mayBeSecurityFix(f) {
		return false
	}
	onlyServerErrors := r.phase == inStandby || r.gateReplaced
	allowed := !onlyServerErrors || f.Symptom == classify.Failure
	reachable := r.writes != "" || f.HasReads()
	return r.reads != "" && allowed && reachable
}

// mayBeSecurityFix reports whether a promoted variant denies access, which the other one would grant.
// Any redirect may lead to a login page, whatever its target's name, and callers test all redirects alike.
// Many applications hide what a user may not see behind 404 or another 4xx status.
func (r release) mayBeSecurityFix(f judge.Finding) bool {
	deniesAccess := f.Symptom == classify.Denied || f.Symptom == classify.Redirect || f.RefusesCredentials
	return deniesAccess && r.phase != inSteps
}

// releases lists what is being evaluated. A bake or its rollback can overlap with the next rollout.
func (m *Manager) releases(tx store.ReadTx, l *lineup, bake *statev1.BakeEvidence) (all []release, err error) {
	if r, found := l.releaseAfterRollback(); found {
		r.accepted, err = records.AcceptedFor(tx, l.service, r.Variant)
		all = append(all, r)
	}
	if l.Bake != nil {
		all = append(all, l.bakingRelease(bake))
	}
	standby, standbyErr := m.releaseOnStandby(tx, l)
	canary, canaryErr := l.releaseInSteps(tx)
	all = slices.Concat(all, standby, canary)
	mayMove, moveErr := m.mayMoveTraffic(tx, l)
	for i, r := range all {
		if l.eligible[r.writes] == 0 {
			r.writes = ""
		}
		if l.eligible[r.reads] == 0 {
			r.reads = r.writes
		}
		// During the steps, a replacement of the gate's plugin gets the proofs and decides about them.
		r.gateReplaced = l.GateReplaced && r.phase != inSteps
		blocked := !mayMove && r.phase != inSteps
		if blocked || l.leavesToOwnCheck(r) {
			r.reads, r.writes = "", ""
			r.onlyWarns = ownCheckDecides
		}
		if !mayMove {
			r.onlyWarns = "a deployment, rollback or restore is in progress"
		}
		var crashesErr error
		r.crashes, crashesErr = m.crashesSincePromotion(tx, l, r)
		err = cmp.Or(err, crashesErr)
		all[i] = r
	}
	return all, cmp.Or(err, standbyErr, canaryErr, moveErr)
}

// leavesToOwnCheck reports whether even proven server errors only warn. A replacement of the gate's
// plugin is not called after the promotion, so the bake setting lets the host act on those.
func (l *lineup) leavesToOwnCheck(r release) bool {
	switch {
	case comparegate.SelectedAsAdvisory(r.Spec):
		return true
	case r.phase == inBake:
		return l.Bake.OwnGate
	}
	return r.phase == inStandby && r.gateReplaced
}

// releaseInSteps returns the canary of the running rollout, if the gate compares it.
func (l *lineup) releaseInSteps(tx store.ReadTx) ([]release, error) {
	spec := l.rollout.GetSpec()
	if !l.rollingOut() || l.rollout.GetFirstWeightsVersion() == 0 || !comparegate.Selected(spec) {
		return nil, nil
	}
	accepted, err := records.AcceptedIn(tx, l.rollout)
	r := release{Release: callcounts.ReleaseOf(l.rollout), accepted: accepted, predecessor: spec.StableVariant}
	otherExperiment := l.rollout.GetControlSplit() || l.rollout.GetPause().GetActive()
	if l.rollout.GetDeferred() == 0 && !otherExperiment {
		r.reads, r.writes = spec.StableVariant, spec.StableVariant
	}
	return []release{r}, err
}

// releaseOnStandby returns a promoted variant that has a standby, but no bake. Without that setting,
// a replaced version gets only reads, and only after server errors.
func (m *Manager) releaseOnStandby(tx store.ReadTx, l *lineup) ([]release, error) {
	promotion, id := l.rollout, l.record(l.stableVariant()).GetRolloutId()
	if l.Bake != nil || id == "" || l.weights.GetRolloutId() == "" {
		return nil, nil
	}
	if id != promotion.GetId() { // a later rollout has started
		promotion = &statev1.Rollout{}
		if err := records.LoadOptional(tx, records.HistoryKey(l.service, id), promotion); err != nil {
			return nil, err
		}
	}
	standby := promotion.GetSpec().GetStableVariant()
	if !records.Promoted(promotion) || !comparegate.Selected(promotion.Spec) || l.record(standby).GetStage() != retiring {
		return nil, nil
	}
	accepted, acceptedErr := records.AcceptedIn(tx, promotion)
	instances, err := m.Records.Instances(tx, l.service, standby)
	r := release{Release: callcounts.ReleaseOf(promotion), phase: inStandby, accepted: accepted, predecessor: standby}
	barred := l.whyBarred(standby)
	unsuitable := barred != "" || slices.Contains(accepted, comparison.Migration) || slices.ContainsFunc(instances, l.mayBeAnotherBuild)
	if !l.weights.Proportional { // or a rolling update is replacing the standby
		r.deadline = units.FromMS(promotion.GetEndedMs()).Add(maxWarnedStandby)
		if l.promotionStands() && !unsuitable {
			r.reads = standby
		}
	}
	switch {
	case slices.Contains(accepted, comparison.Migration):
		r.predecessor, r.onlyWarns = "", afterpromotion.Migrated
	case r.reads == "":
		r.onlyWarns = cmp.Or(barred, standby+" cannot be tested")
	}
	return []release{r}, cmp.Or(acceptedErr, err)
}

func (l *lineup) bakingRelease(e *statev1.BakeEvidence) release {
	b, fallback := l.Bake, l.Bake.Settings.GetFallback()
	r := release{
		Release: callcounts.Release{ID: b.RolloutId, Variant: b.Settings.GetVariant(), Earlier: []string{fallback}, Spec: e.GetSpec()},
		phase:   inBake, accepted: b.Settings.GetAccepted(), reads: fallback, deadline: units.FromMS(b.DeadlineMs),
		predecessor: b.Replaced,
	}
	if l.onStandby(b.Replaced) {
		r.writes = b.Replaced
		r.Earlier = slices.Compact([]string{b.Replaced, fallback})
	}
	if barred := l.whyBarred(fallback); barred != "" {
		r.reads, r.writes = "", ""
		r.onlyWarns = barred
	}
	if records.Migrated(b) {
		r.predecessor, r.onlyWarns = "", afterpromotion.Migrated
	}
	return r
}

// mayMoveTraffic reports whether the host may give traffic to a replaced variant by itself.
func (m *Manager) mayMoveTraffic(tx store.ReadTx, l *lineup) (bool, error) {
	if l.unconfirmed() || l.rollout.GetDeferred() != 0 {
		return false, nil
	}
	if m.CheckIdle == nil {
		return true, nil
	}
	err := m.CheckIdle(tx, l.service)
	if refusal.Is(err, refusal.Precondition) { // a deployment is in progress
		return false, nil
	}
	return err == nil, err
}

// evaluate returns the findings to report for a release, the strongest first.
func (l *lineup) evaluate(r release, stored *statev1.ReleaseOutcomes, wall time.Time) []judge.Finding {
	q := judge.Question{Promoted: r.phase != inSteps, Ignored: verdict.PlanOf(r.Spec).LimitedSymptoms()}
	standby := l.record(r.Earlier[0])
	failsAsAWhole := standby.GetFailingSuccessor() == r.Variant && standby.FailingSymptom == ""
	if exceedsOwnLimit := failsAsAWhole && !standby.GetRates().GetBelowLimit(); exceedsOwnLimit {
		q.Ignored = slices.DeleteFunc(q.Ignored, func(symptom string) bool { return symptom == classify.Failure.String() })
	}
	if r.ID != l.rollout.GetId() {
		q.SameClientsSince = units.FromMS(max(l.rollout.GetCreatedMs(), l.rollout.GetEndedMs())).Add(keyChangeTime)
	}
	findings := judge.Open(stored).Evaluate(q)
	for i, f := range findings {
		if f.Began.Before(q.SameClientsSince) { // it lacks the clients that have not failed again since
			findings[i].Clients = max(f.Clients, l.reportedClients(r.Variant, f.Difference()))
		}
	}
	return slices.DeleteFunc(findings, func(f judge.Finding) bool {
		expired := (r.phase == inStandby || r.phase == afterRollback) && wall.Sub(f.Latest) > warningLifetime
		mayBeNewPage := f.Symptom == classify.NotFound && f.Level < judge.Corroborated
		lacksNewFeature := r.phase == afterRollback && (mayBeNewPage || f.IsShape())
		return f.Redundant || expired || lacksNewFeature
	})
}

// reportedClients returns the number of clients in the previous tick's warning about a difference, or 0.
func (l *lineup) reportedClients(variant, difference string) int {
	for _, c := range l.Suspicions.GetConcerns() {
		if c.Variant == variant && c.Difference == difference {
			return int(c.Clients)
		}
	}
	return 0
}
