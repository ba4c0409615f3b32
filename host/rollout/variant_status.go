package rollout

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/internal/processes"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// lineup is the role of each of a service's variants, read in one transaction.
type lineup struct {
	history
	service    string
	template   *donav1.StartRolloutRequest
	weights    *statev1.Weights
	quarantine *statev1.Quarantine
	crashes    *statev1.Crashes
	rollout    *statev1.Rollout // the latest; empty if there is none
	present    []string         // variants with a healthy endpoint
	eligible   map[string]int   // their endpoints that residency allows
	serving    []string         // variants with weight
}

func (c *Controller) loadLineup(tx store.ReadTx, service string) (*lineup, error) {
	if c.variants == nil {
		return nil, refusal.New(refusal.Precondition, "this host does not track variants")
	}
	l := &lineup{service: service, rollout: &statev1.Rollout{}, eligible: map[string]int{}}
	var errs [8]error // continuing after a cache miss lets a remote store batch the reads
	l.VariantHistory, errs[0] = c.variants.VariantHistory(tx, service)
	l.template, errs[1] = c.variants.RolloutTemplate(tx, service)
	l.weights, _, errs[2] = c.o.Service.Weights(tx, service)
	l.quarantine, errs[3] = c.o.Service.Quarantined(tx, service)
	l.crashes, errs[4] = c.variants.Crashes(tx, service)
	_, errs[5] = store.Load(tx, recordKey(service), l.rollout)
	l.present, errs[6] = c.variants.Variants(tx, service)
	for _, variant := range l.present {
		n, err := c.o.Service.LegalEndpoints(tx, service, variant)
		l.eligible[variant], errs[7] = n, cmp.Or(errs[7], err)
	}
	l.serving = withTraffic(l.weights.GetWeights())
	return l, cmp.Or(errs[:]...)
}

// record returns nil for a variant that is not in the history.
func (l *lineup) record(variant string) *statev1.VariantRecord {
	if i := l.index(variant); i >= 0 {
		return l.Variants[i]
	}
	return nil
}

// quarantined returns nil for a variant that is not quarantined.
func (l *lineup) quarantined(variant string) *statev1.QuarantinedVariant {
	for _, q := range l.quarantine.GetVariants() {
		if q.Variant == variant {
			return q
		}
	}
	return nil
}

func (l *lineup) rollingOut() bool { return phaseOf(l.rollout.GetState()).Live() }

// mayBeReinstated reports whether a variant's rollback or abort is still being verified.
func (l *lineup) mayBeReinstated(variant string) bool {
	return awaitingVerification(&scene{record: l.rollout}).GetSpec().GetCanaryVariant() == variant
}

// onStandby reports whether a variant served until it was replaced, and is not retired yet.
func (l *lineup) onStandby(variant string) bool {
	v, w := l.record(variant), l.weights.GetWeights()
	if v != nil && v.Outcome != promoted || l.quarantined(variant) != nil {
		return false
	}
	return v.GetStage() == retiring || phaseOf(l.rollout.GetState()) == Promoted && l.weights.GetRolloutId() == l.rollout.GetId() &&
		len(w) > 1 && w[1].Variant == variant && w[1].Standby
}

// failure returns why a waiting variant's endpoint is not healthy yet or, if none is
// starting, its latest crash. Both are nil if it has had no such problem.
func (l *lineup) failure(v *statev1.VariantRecord) (starting, crash *statev1.Crash) {
	latest := func(log []*statev1.Crash, sinceMS int64) (found *statev1.Crash) {
		for _, c := range log {
			if c.Variant == v.Variant && c.AtMs >= sinceMS {
				found = c
			}
		}
		return found
	}
	if starting = latest(l.crashes.GetStarting(), 0); starting != nil {
		return starting, nil
	}
	return nil, latest(l.crashes.GetCrashes(), v.SeenMs)
}

// Standbys lists the replaced variants that can take the traffic back immediately.
func (c *Controller) Standbys(tx store.ReadTx, service string) ([]string, error) {
	l, err := c.loadLineup(tx, service)
	if err != nil {
		return nil, err
	}
	var standbys []string
	for _, variant := range l.present {
		if l.eligible[variant] == 0 || !l.onStandby(variant) {
			continue
		}
		instances, err := c.variants.Instances(tx, service, variant)
		if err != nil {
			return nil, err
		}
		if !slices.ContainsFunc(instances, l.mayBeAnotherBuild) {
			standbys = append(standbys, variant)
		}
	}
	return standbys, nil
}

// mayBeAnotherBuild reports whether a standby's endpoint has started since the variant was replaced.
func (l *lineup) mayBeAnotherBuild(e *statev1.EndpointState) bool {
	served := l.record(e.Endpoint.Variant).GetServed()
	replacedMS := cmp.Or(served.GetRegisteredByMs(), l.rollout.GetEndedMs(), l.rollout.GetCreatedMs())
	// If dona register does not run the application, it sees a restart only as a failed health check.
	restarted := slices.ContainsFunc(l.crashes.GetCrashes(), func(c *statev1.Crash) bool {
		return c.EndpointId == e.Endpoint.Id && c.AtMs > replacedMS && !e.Failed
	})
	if served == nil { // replaced by a host up to 0.3.0
		return restarted || e.RegisteredMs > replacedMS
	}
	return restarted || !processes.Contains(served, e)
}

// VariantStatus describes a variant. An unknown service or variant is not an error.
func (c *Controller) VariantStatus(tx store.ReadTx, service, variant string) (*donav1.VariantStatus, error) {
	l, err := c.loadLineup(tx, service)
	if err != nil {
		return nil, err
	}
	v, r := l.record(variant), l.rollout
	isCanary := r.GetSpec().GetCanaryVariant() == variant
	if !isCanary || v != nil && v.RolloutId != r.GetId() && !l.rollingOut() {
		if r = new(statev1.Rollout); v.GetRolloutId() != "" {
			err = loadOptional(tx, historyKey(service, v.RolloutId), r)
		}
	}
	st := &donav1.VariantStatus{
		Service: service, Variant: variant, Automatic: l.template.GetAuto(),
		Outcome: cmp.Or(v.GetOutcome(), outcomeOfPhase[phaseOf(r.GetState())]), // an older host records only the rollout
	}
	if err == nil && r.GetId() != "" {
		st.Rollout, err = c.statusOf(tx, service, r)
	}
	serving := l.serving
	if len(serving) == 0 { // without weights, every healthy endpoint serves
		serving = slices.DeleteFunc(slices.Clone(l.present), func(other string) bool { return l.quarantined(other) != nil })
	}
	switch q := l.quarantined(variant); {
	case q != nil:
		st.State, st.Outcome = donav1.VariantStatus_STATE_QUARANTINED, outcomeOfPhase[RolledBack]
		st.Reason, st.Stop = cmp.Or(q.Reason, "it was rolled back"), !l.mayBeReinstated(variant)
	case isCanary && l.rollingOut():
		st.State, st.Outcome, st.Reason = donav1.VariantStatus_STATE_ROLLING_OUT, noOutcome, "it is the canary of rollout "+r.GetId()
	case slices.Contains(serving, variant):
		st.State, st.Reason = donav1.VariantStatus_STATE_SERVING, "it has traffic"
		if len(serving) == 1 {
			st.Outcome = promoted
		}
	case v.GetStage() == retired:
		st.State, st.Reason, st.Stop = donav1.VariantStatus_STATE_RETIRED, v.Reason, true
	case l.onStandby(variant):
		st.State, st.Outcome, st.Reason = donav1.VariantStatus_STATE_STANDBY, promoted, "replaced by "+strings.Join(serving, ", ")
		if v.GetStage() == retiring && v.Blocker == "" {
			st.RetireUnix = (cmp.Or(v.RetireMs, toMS(tx.Now())+v.StandbyMs) + 999) / 1000
		}
	case v == nil && r.GetId() == "" && !slices.Contains(l.present, variant):
		st.State, st.Reason = donav1.VariantStatus_STATE_UNKNOWN, "it has no healthy endpoint and no rollout"
	case v.GetStage() == waiting:
		l.describeWaiting(v, st)
	case l.rollingOut() && l.rollout.GetSpec().GetStableVariant() == variant:
		st.State, st.Reason = donav1.VariantStatus_STATE_HELD, "the canary has all traffic, which returns to this variant if it is rolled back"
	default:
		st.State, st.Reason = donav1.VariantStatus_STATE_HELD, cmp.Or(v.GetReason(), "no rollout is planned: start one with dona apply or dona rollout start")
		if c.o.CheckIdle != nil && st.Outcome == noOutcome && refusal.Is(c.o.CheckIdle(tx, service), refusal.Precondition) {
			st.Reason = "a deployment is in progress; see dona deploy status " + service
		}
	}
	if v.GetStage() == retiring && v.Blocker != "" {
		st.Reason += "; not retired yet: " + v.Blocker
	}
	return st, err
}

func (l *lineup) describeWaiting(v *statev1.VariantRecord, st *donav1.VariantStatus) {
	st.State, st.Reason = donav1.VariantStatus_STATE_HELD, "waiting: "+cmp.Or(v.Blocker, "its rollout has not started yet")
	switch starting, crash := l.failure(v); {
	case slices.Contains(l.present, v.Variant):
	case starting != nil:
		st.Reason += fmt.Sprintf("; endpoint %s is not healthy yet: %s", starting.EndpointId, starting.Detail)
	case crash != nil && len(l.serving) == 0:
		// A service's first variant has no rollout to fail. It can still serve if it starts later.
		st.Outcome, st.Reason = outcomeOfPhase[RolledBack], "it crashed at startup: "+cmp.Or(crash.Detail, "the cause is unknown")
	}
}
