package variants

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/text"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file applies a CanaryControl. Its author may edit a workload, but has no role on the
// hosts, so whatever an admin requires of the service takes precedence.

const byAnnotation = "requested by the workload's annotation"

// settingsReader is the optional part of a Service that applies a CanaryControl's settings to a
// template. The package that reads service files implements it, and imports package rollout.
type settingsReader interface {
	OverrideTemplate(template *donav1.StartRolloutRequest, settings string) error
}

// controlReview is what remains to be done for a CanaryControl.
type controlReview struct {
	approve, skip bool
	accept        *donav1.ControlRolloutRequest // nil = nothing new
	rejected      map[string]string             // reasons by field name
}

func (r controlReview) pending() bool { return r.approve || r.skip || r.accept != nil }

// allows records the first problem of a field, and reports whether it has none.
func (r controlReview) allows(field string, problems ...error) bool {
	err := cmp.Or(problems...)
	if err != nil {
		r.rejected[field] = text.Line(err.Error())
	}
	return err == nil
}

func (m *Manager) reviewControl(tx store.ReadTx, l *lineup, req *donav1.SyncVariantsRequest) (controlReview, error) {
	r, control, canary := controlReview{rejected: map[string]string{}}, req.Control, req.Canary.GetName()
	if control == nil || !l.template.GetAuto() {
		return r, nil
	}
	spec, err := m.withSettings(l.template, control.Settings)
	r.allows("settings", err)
	if canary == "" {
		err = m.reviewAcceptAfterPromotion(tx, l, req, &r)
		return r, err
	}
	if l.servesAlone(canary) {
		return r, nil
	}
	r.skip = control.Skip && r.allows("skip", templateSafeguard(l.template), l.operatorInCharge(), l.canSkip(canary))
	if control.Approve > 0 && r.allows("approve", templateApproval(l.template), l.operatorInCharge()) {
		r.approve = l.analyzes(canary) && l.rollout.AwaitingApproval && l.rollout.StepIndex < control.Approve
	}
	err = m.reviewAccept(tx, l, req, spec.GetAccept(), &r)
	return r, err
}

// applyControl takes one action. The controller's next poll takes the next one.
func (m *Manager) applyControl(tx store.Tx, actor string, req *donav1.SyncVariantsRequest) error {
	l, err := m.loadLineup(tx, req.Service)
	if err != nil {
		return err
	}
	r, err := m.reviewControl(tx, l, req)
	switch {
	case err != nil:
	case r.skip:
		err = m.moveTraffic(tx, actor, l, req.Canary.Name, ", as "+byAnnotation)
	case r.accept != nil:
		err = m.Rollouts.Accept(tx, actor, r.accept)
	case r.approve:
		err = m.Rollouts.Approve(tx, actor, req.Service, "approved, as "+byAnnotation)
	}
	return err
}

// withSettings returns a copy of the template with a workload's settings, which may be empty.
func (m *Manager) withSettings(template *donav1.StartRolloutRequest, settings string) (*donav1.StartRolloutRequest, error) {
	spec := proto.CloneOf(template)
	reader, canRead := m.Service.(settingsReader)
	switch {
	case settings == "":
		return spec, nil
	case !canRead:
		return nil, errors.New("this host cannot read rollout settings")
	case len(settings) > limits.ReasonLen:
		return nil, fmt.Errorf("must be at most %d bytes", limits.ReasonLen)
	}
	if err := reader.OverrideTemplate(spec, settings); err != nil {
		return nil, err
	}
	if err := checkOverride(template, spec); err != nil {
		return nil, err
	}
	return spec, nil
}

// checkOverride protects a template's safeguards. Almost any setting could weaken one, such as a
// shorter step. An accept list affects only the comparison, in which failure_statuses take part.
func checkOverride(template, spec *donav1.StartRolloutRequest) error {
	rest := proto.CloneOf(spec)
	rest.Accept = template.Accept
	switch added := classify.Uncovered(template.Accept, spec.Accept); {
	case len(added) > 0 && len(template.FailureStatuses) > 0:
		return overrides("failure_statuses")
	case len(added) > 0 && !comparegate.Selected(spec) && !spec.GetRehearse():
		return errors.New("accept requires the compare gate or rehearse")
	case proto.Equal(rest, template):
		return nil
	}
	return templateSafeguard(template)
}

// restartWithSettings queues the canary again if its settings have changed during its rollout.
func (m *Manager) restartWithSettings(tx store.Tx, actor string, l *lineup, req *donav1.SyncVariantsRequest, previous string) error {
	if l.manual() || !l.analyzes(req.Canary.GetName()) || !l.template.GetAuto() {
		return nil
	}
	// Rejected settings give nil, and then block the new rollout.
	before, _ := m.withSettings(l.template, previous)
	after, _ := m.withSettings(l.template, req.Control.GetSettings())
	if proto.Equal(before, after) {
		return nil
	}
	if err := m.Rollouts.Supersede(tx, actor, req.Service, "the workload's rollout settings changed"); err != nil {
		return err
	}
	return m.Queue(tx, req.Service, req.Canary.Name)
}

// analyzes reports whether a variant is the canary of a rollout that has no verdict yet.
func (l *lineup) analyzes(variant string) bool {
	return l.rollingOut() && l.rollout.Deferred == 0 && l.rollout.Spec.CanaryVariant == variant
}

// manual reports whether an operator started or paused the running rollout.
func (l *lineup) manual() bool {
	r := l.rollout
	return l.rollingOut() && (!r.Spec.GetAuto() || records.PausedByOperator(r))
}

func (l *lineup) operatorInCharge() error {
	if l.manual() {
		return errors.New("an operator started or paused the current rollout")
	}
	return nil
}

// canSkip keeps a failed update failed. Otherwise Helm and kubectl, which still see the earlier
// verdict, would report a failure for a version that is being released.
func (l *lineup) canSkip(canary string) error {
	deferred := l.rollingOut() && l.rollout.Deferred != 0 && l.rollout.Spec.CanaryVariant == canary
	if deferred || l.quarantined(canary) != nil || l.record(canary).GetOutcome() == aborted {
		return errors.New("this revision has already failed; to release it, run kubectl rollout restart and skip the new revision's canary")
	}
	return nil
}

func overrides(what string) error {
	return fmt.Errorf("it would override %s in the service's template; use the dona CLI instead", what)
}

func templateApproval(t *donav1.StartRolloutRequest) error {
	if slices.ContainsFunc(t.GetSchedule(), (*donav1.RolloutStep).GetApproval) {
		return overrides("an approval")
	}
	return nil
}

// templateSafeguard returns an error if an admin added an approval, a check or a limit.
func templateSafeguard(t *donav1.StartRolloutRequest) error {
	for _, q := range t.GetAnalysis() {
		isGate := comparegate.IsCheck(q) || verdict.TestsErrorLimit(q)
		if !isGate && !q.Advisory {
			return overrides("the check " + limits.Quote(q.Name))
		}
	}
	switch {
	case !verdict.PlanOf(t).HasDefaultLimits():
		return overrides("max_error or min_requests")
	case t.MaxLatencyMs > 0, t.MaxLatencyRatio > 0:
		return overrides("a latency limit")
	case len(t.Routes) > 0, len(t.FailureStatuses) > 0:
		return overrides("routes or failure_statuses")
	case t.MaxCrashes != nil, t.HangSeconds > 0:
		return overrides("max_crashes or hang_after")
	}
	return templateApproval(t)
}
