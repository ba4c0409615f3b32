package variants

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/lifecycle"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Standbys lists the replaced variants that can take the traffic back immediately.
func (m *Manager) Standbys(tx store.ReadTx, service string) ([]string, error) {
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return nil, err
	}
	var standbys []string
	for _, variant := range l.present {
		if l.eligible[variant] == 0 || !l.onStandby(variant) {
			continue
		}
		instances, err := m.Records.Instances(tx, service, variant)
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
	if served == nil { // its processes were not recorded
		return restarted || e.RegisteredMs > replacedMS
	}
	return restarted || !records.HasProcess(served, e)
}

// Status describes a variant. An unknown service or variant is not an error.
func (m *Manager) Status(tx store.ReadTx, service, variant string) (*donav1.VariantStatus, error) {
	if st, err := m.tcpStatus(tx, service, variant); st != nil || err != nil {
		return st, err
	}
	l, err := m.loadLineup(tx, service)
	if err != nil {
		return nil, err
	}
	v, r := l.record(variant), l.rollout
	isCanary := r.GetSpec().GetCanaryVariant() == variant
	if !isCanary || v != nil && v.RolloutId != r.GetId() && !l.rollingOut() {
		r = new(statev1.Rollout)
		if v.GetRolloutId() != "" {
			err = records.LoadOptional(tx, records.HistoryKey(service, v.RolloutId), r)
		}
	}
	st := &donav1.VariantStatus{
		Service: service, Variant: variant, Automatic: l.template.GetAuto(), Cause: donav1.VariantStatus_CAUSE_OTHER,
		Outcome: cmp.Or(v.GetOutcome(), outcomeOf[r.GetState()]), // a variant may have a rollout but no record
	}
	if err == nil && r.GetId() != "" {
		st.Rollout, err = m.Rollouts.StatusOf(tx, service, r)
	}
	serving := l.withRequests()
	switch q := l.quarantined(variant); {
	case q != nil:
		st.State, st.Outcome = donav1.VariantStatus_STATE_QUARANTINED, rolledBack
		st.Reason = cmp.Or(q.Reason, "it was rolled back")
	case isCanary && l.rollingOut():
		st.State, st.Outcome, st.Reason = donav1.VariantStatus_STATE_ROLLING_OUT, noOutcome, "it is the canary of rollout "+r.GetId()
	case slices.Contains(serving, variant):
		st.State, st.Reason = donav1.VariantStatus_STATE_SERVING, "it has traffic"
		if l.eligible[variant] == 0 {
			st.Reason = "traffic is assigned to it, but it has no eligible endpoint"
		}
		if len(serving) == 1 {
			st.Outcome = promoted
		}
	case v.GetStage() == retired:
		st.State, st.Reason = donav1.VariantStatus_STATE_RETIRED, v.Reason
	case l.onStandby(variant):
		st.State, st.Outcome, st.Reason = donav1.VariantStatus_STATE_STANDBY, promoted, "replaced by "+strings.Join(serving, ", ")
		switch {
		case v.GetStage() != retiring, v.Blocker != "":
		case l.awaitsVisitors(variant):
			st.Reason += "; not retired yet: " + lifecycle.AwaitsVisitors
		default:
			retireMS := max(cmp.Or(v.RetireMs, units.ToMS(tx.Now())+v.StandbyMs), units.ToMS(l.checkedUntil(variant)))
			st.RetireUnix = (retireMS + 999) / 1000
		}
	case v == nil && r.GetId() == "" && !slices.Contains(l.present, variant):
		st.State, st.Reason = donav1.VariantStatus_STATE_UNKNOWN, "it has no healthy endpoint and no rollout"
	case v.GetStage() == waiting:
		l.describeWaiting(v, st)
	case l.rollingOut() && l.rollout.GetSpec().GetStableVariant() == variant:
		st.State, st.Reason = donav1.VariantStatus_STATE_HELD, "the canary has all traffic, which returns to this variant if it is rolled back"
	default:
		st.State, st.Reason = donav1.VariantStatus_STATE_HELD, cmp.Or(v.GetReason(), "no rollout is planned: start one with dona apply or dona rollout start")
		if m.CheckIdle != nil && st.Outcome == noOutcome && refusal.Is(m.CheckIdle(tx, service), refusal.Precondition) {
			st.Reason = "a deployment is in progress; see dona deploy status " + service
		}
	}
	if l.Worker {
		l.describeWorker(st)
	}
	if st.Outcome == aborted && wasWithdrawn(v, st.Rollout) {
		st.Cause = donav1.VariantStatus_CAUSE_WITHDRAWN
	}
	if v.GetStage() == retiring && v.Blocker != "" {
		st.Reason += "; not retired yet: " + v.Blocker
	}
	if err == nil && (st.State == donav1.VariantStatus_STATE_QUARANTINED || st.State == donav1.VariantStatus_STATE_RETIRED) {
		var d lifecycle.Decision
		d, err = m.decide(tx, l, variant, 0)
		st.Stop = d.Stop
		if d.Blocker != "" && !l.mayBeReinstated(variant) {
			st.Reason += "; not stopped yet: " + d.Blocker
		}
	}
	return st, err
}

// wasWithdrawn reads the variant's record once its rollout is no longer kept. Both may be nil.
func wasWithdrawn(v *statev1.VariantRecord, r *donav1.RolloutStatus) bool {
	if r != nil {
		return r.Cause == donav1.RolloutStatus_CAUSE_WITHDRAWN
	}
	return v.GetCause() == donav1.VariantStatus_CAUSE_WITHDRAWN
}

func (l *lineup) describeWaiting(v *statev1.VariantRecord, st *donav1.VariantStatus) {
	st.State, st.Reason = donav1.VariantStatus_STATE_HELD, "waiting: "+cmp.Or(v.Blocker, "its rollout has not started yet")
	st.Cause = donav1.VariantStatus_CAUSE_QUEUED
	if v.Blocker != "" {
		st.Cause = donav1.VariantStatus_CAUSE_BLOCKED
	}
	switch starting, crash := l.failure(v); {
	case slices.Contains(l.present, v.Variant):
	case starting != nil:
		st.Starting = true
		st.Reason += fmt.Sprintf("; endpoint %s is not healthy yet: %s", starting.EndpointId, starting.Detail)
	case crash != nil && len(l.serving) == 0:
		// A service's first variant has no rollout to fail. It can still serve if it starts later.
		st.Outcome, st.Reason = rolledBack, "it crashed at startup: "+cmp.Or(crash.Detail, "the cause is unknown")
		st.Cause = donav1.VariantStatus_CAUSE_CRASHED_AT_STARTUP
	}
}
