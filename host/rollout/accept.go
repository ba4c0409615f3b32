package rollout

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/domain/calls"
	"github.com/dodona-project/dodona/host/internal/domain/verdict"
	"github.com/dodona-project/dodona/host/internal/state/rollouts"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/classify"
	"github.com/dodona-project/dodona/internal/comparison"
	"github.com/dodona-project/dodona/internal/rehearsal"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// maxDifferences is how many differences a variant can have accepted.
const maxDifferences = 16

func checkAccept(req *donav1.ControlRolloutRequest) error {
	if n := len(req.GetDifferences()); n > maxDifferences {
		return refusal.Field("differences", "must have at most %d entries, got %d", maxDifferences, n)
	}
	for i, text := range req.GetDifferences() {
		if err := cmp.Or(comparison.CheckDifference(text), limits.Text(text, limits.ReasonLen)); err != nil && text != comparison.Migration {
			return refusal.Field(fmt.Sprintf("differences[%d]", i), "%v; got %s", err, limits.Quote(text))
		}
	}
	return refusal.Check("variant", limits.OptionalName(req.GetVariant()))
}

// namedDifferences returns the valid names that the plugin of a deciding check gave its breach.
func (c Check) namedDifferences() []string {
	if c.Verdict != Breach || c.advisory {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(c.Result.Took.Differences), func(name string) bool { return comparison.CheckDifference(name) != nil })
}

// differencesOf names what a plugin found in a rollout, or else what the compare gate did.
func differencesOf(r *statev1.Rollout) []string {
	if named := r.GetBreachDifferences(); len(named) > 0 {
		return named
	}
	return withoutEmpty([]string{differenceOf(r)})
}

// differenceOf names what looks worse in a live rollout, or what the compare gate rolled back.
func differenceOf(r *statev1.Rollout) string {
	i := verdict.PlanOf(r.GetSpec()).ComparisonQuery()
	if i < 0 || i >= len(r.GetAnalysisState()) {
		return ""
	}
	breached := i < len(r.GetAnalysis()) && r.GetAnalysis()[i].GetVerdict() == donav1.Verdict_VERDICT_BREACH
	if !breached && !phaseOf(r.GetState()).Live() {
		return ""
	}
	// Hosts up to 0.4.0 recorded it only in the plugin's state.
	return cmp.Or(r.GetDifference(), comparison.ParseAssessment(r.GetAnalysisState()[i]).Difference)
}

// accept records deliberate differences of a variant, before, during or after its rollout.
func (c *Controller) accept(tx store.Tx, actor string, req *donav1.ControlRolloutRequest) error {
	service, r := req.GetService(), &statev1.Rollout{}
	if err := rollouts.LoadOptional(tx, rollouts.Key(service), r); err != nil {
		return err
	}
	variant := cmp.Or(req.GetVariant(), r.GetSpec().GetCanaryVariant())
	accepted, err := rollouts.Accepted(tx, service, variant)
	if err != nil {
		return err
	}
	if variant != r.GetSpec().GetCanaryVariant() {
		r = nil
	}
	added, found, phase := req.GetDifferences(), differencesOf(r), phaseOf(r.GetState())
	compares := comparison.Selected(r.GetSpec()) || r.GetSpec().GetRehearse()
	switch {
	case variant == "", req.GetVariant() == "" && phase == Promoted:
		return precondition("variant", "is required, because service %s has no release in progress or rolled back", service)
	case phase.Live() && !compares:
		return precondition("variant", "is %s, whose rollout does not use the compare gate", limits.Quote(variant))
	case phase.Live() && r.GetDeferred() != 0:
		return precondition("variant", "is %s, whose rollback is deferred: try again when it has completed", limits.Quote(variant))
	case len(added) == 0 && len(found) == 0:
		return precondition("differences", "is empty, and the newest rollout found no difference in %s: name one, or use dona rollout lift after another kind of rollback", limits.Quote(variant))
	case len(added) == 0:
		added = found
	}
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(accepted, added))))
	if len(all) > maxDifferences {
		return precondition("differences", "would exceed the limit of %d for one variant: accept a symptom for all routes instead", maxDifferences)
	}
	if err := rollouts.SaveAccepted(tx, service, variant, all); err != nil {
		return err
	}
	detail := map[string]string{"id": r.GetId(), "variant": variant, "differences": audit.Value(added), "reason": req.GetReason()}
	if err := c.o.Audit.Append(tx, service, audit.Entry{Kind: "difference.accept", Actor: actor, Detail: detail}); err != nil {
		return err
	}
	stillDiffers := len(found) == 0 || slices.ContainsFunc(found, func(name string) bool { return !classify.Covers(all, name) })
	switch {
	case phase.Live() && !slices.Equal(added, []string{comparison.Migration}) && len(all) > len(accepted): // the counts so far include the difference
		return c.compareAgain(tx, service, r)
	case phase == RolledBack && !stillDiffers:
		return c.retryAccepted(tx, actor, service, variant)
	}
	return nil
}

// compareAgain discards the comparison of a live rollout, and a rehearsal that it still waits for.
func (c *Controller) compareAgain(tx store.Tx, service string, r *statev1.Rollout) error {
	keys := []string{calls.ComparisonKey(service, r.GetId())}
	for i, q := range r.GetSpec().GetAnalysis() {
		if comparison.IsGate(q) || rehearsal.IsCheck(q) && !running(r) {
			keys = append(keys, runKey(service, i))
		}
	}
	for _, key := range keys {
		if err := tx.Delete(key); err != nil {
			return err
		}
	}
	if plane, ok := c.o.Service.(republisher); ok && r.GetSpec().GetRehearse() {
		return plane.Republish(tx, service) // proxies must stop repeating the accepted requests
	}
	return nil
}

// republisher is the optional part of a Service that sends its callers a new snapshot.
type republisher interface {
	Republish(tx store.Tx, service string) error
}

func (c *Controller) retryAccepted(tx store.Tx, actor, service, variant string) error {
	if quarantined, err := c.isQuarantined(tx, service, variant); err != nil || !quarantined {
		return err
	}
	if err := c.lift(tx, actor, service, variant, "its difference was accepted"); err != nil {
		return err
	}
	return c.variants.RetryAfterLift(tx, service, variant)
}
