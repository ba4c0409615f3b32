package rollout

import (
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/host/internal/units"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/variants"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file describes what an action would do, from the state after it was tried.

// transitionEffect takes the rollout after the action, as a state and as a record.
func transitionEffect(s State, event Event, after *statev1.Rollout, traffic *donav1.TrafficSplit) string {
	canary, split := s.Plan.Canary, describeTraffic(traffic)
	var ending string
	if after.CancelledVariant != "" {
		ending = "The rollout of " + after.CancelledVariant + " ends. "
	}
	switch {
	case s.deferred == RolledBack:
		const format = "%s%s cannot serve all callers, so the rollback waits until you start or repair it. Until then, %s %s is quarantined when the rollback completes."
		return fmt.Sprintf(format, ending, s.Plan.Stable, split, canary)
	case s.deferred == Aborted:
		const format = "%s cannot serve all callers, so the abort waits until you start or repair it. Until then, %s When the abort completes, %s"
		return fmt.Sprintf(format, s.Plan.Stable, split, abortedCanary(after.Spec))
	case event == Rollback && traffic.GetWorker():
		return fmt.Sprintf("%s%s is quarantined, and dona run stops its instances. Start %s, unless it is still running.", ending, canary, s.Plan.Stable)
	case event == Rollback:
		const format = "%sAfterwards, %s %s is quarantined: it gets no more requests, also from flags, and dona run stops its instances. Changes to your data, such as migrations, are not undone."
		return fmt.Sprintf(format, ending, split, canary)
	case event == WasAborted:
		return fmt.Sprintf("Afterwards, %s %s", split, abortedCanary(after.Spec))
	case event == Promote:
		return "The remaining steps and checks are skipped. Afterwards, " + split
	case event == Stepped:
		return fmt.Sprintf("Step %d begins without waiting for the checks. Afterwards, %s", s.Step+1, split)
	case event == WasPaused:
		return "The rollout stays at its current step until you resume it."
	case s.approved && s.last():
		return "If its checks still pass, " + canary + " is promoted."
	case s.approved && traffic.GetWorker():
		return "If its checks still pass, " + canary + " runs in the next step."
	case s.approved:
		return fmt.Sprintf("If its checks still pass, %s advances to %s%% of the traffic.", canary, units.Percent(s.Plan.step(s.Step+1).GetBasisPoints()))
	}
	return "The rollout continues from its current step."
}

// abortedCanary describes what happens to the canary after an abort.
func abortedCanary(spec *donav1.StartRolloutRequest) string {
	if !variants.Retires(spec) {
		return spec.CanaryVariant + " keeps running and is not quarantined, so flags can still route to it."
	}
	const format = "%[1]s is retired and dona run stops its instances, unless it is still required, such as by a flag. To release it again, first run: dona rollout lift %[2]s %[1]s"
	return fmt.Sprintf(format, spec.CanaryVariant, spec.Service)
}

func weightsEffect(latest *statev1.Rollout, traffic *donav1.TrafficSplit) string {
	if !records.Live(latest) {
		return "No checks run. Afterwards, " + describeTraffic(traffic)
	}
	const format = "The rollout ends without a verdict, and the traffic no longer returns to %s. Afterwards, %s No further checks run."
	return fmt.Sprintf(format, latest.Spec.StableVariant, describeTraffic(traffic))
}

// permissionEffect describes the acceptance of differences, or the end of a quarantine.
func permissionEffect(req *donav1.ControlRolloutRequest, after *donav1.VariantStatus, wasQuarantined bool) string {
	again := req.Variant + " may receive traffic again, also from flags. To release it, start a rollout."
	if cause := after.GetCause(); cause == donav1.VariantStatus_CAUSE_QUEUED || cause == donav1.VariantStatus_CAUSE_BLOCKED {
		again = req.Variant + " may receive traffic again, also from flags. It gets a new rollout as soon as it runs."
	}
	if req.Action == actionLift {
		return again
	}
	effect := "These differences will no longer cause a warning or a rollback of " + req.Variant + ", even if users are affected. Everything else is still compared."
	switch {
	case after.GetState() == donav1.VariantStatus_STATE_ROLLING_OUT:
		return effect + " The rollout continues."
	case after.GetState() == donav1.VariantStatus_STATE_QUARANTINED:
		return effect + " It stays quarantined."
	case wasQuarantined:
		return effect + " " + again
	}
	return effect
}

// describeTraffic returns a sentence that starts in lower case.
func describeTraffic(traffic *donav1.TrafficSplit) string {
	if traffic.GetWorker() {
		return "the instances that are running take the jobs."
	}
	text := describeShares(traffic.GetShares())
	for _, boundary := range traffic.GetBoundaries() {
		text += "; in " + boundary.Name + ", " + describeShares(boundary.Shares)
	}
	return text + "."
}

func describeShares(shares []*donav1.VariantShare) string {
	var parts []string
	for _, s := range shares {
		switch s.BasisPoints {
		case 0:
		case units.FullShare:
			return s.Variant + " gets all traffic"
		default:
			parts = append(parts, s.Variant+" gets "+units.Percent(s.BasisPoints)+"%")
		}
	}
	if len(parts) == 0 {
		return "no variant can serve"
	}
	return strings.Join(parts, " and ") + " of the traffic"
}
