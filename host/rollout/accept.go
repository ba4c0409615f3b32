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
	"github.com/dodona-project/dodona/internal/comparison"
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
	added, found, phase := req.GetDifferences(), differenceOf(r), phaseOf(r.GetState())
	switch {
	case variant == "", req.GetVariant() == "" && phase == Promoted:
		return precondition("variant", "is required, because service %s has no release in progress or rolled back", service)
	case phase.Live() && !comparison.Selected(r.GetSpec()):
		return precondition("variant", "is %s, whose rollout does not use the compare gate", limits.Quote(variant))
	case phase.Live() && r.GetDeferred() != 0:
		return precondition("variant", "is %s, whose rollback is deferred: try again when it has completed", limits.Quote(variant))
	case len(added) == 0 && found == "":
		return precondition("differences", "is empty, and the newest rollout found no difference in %s: name one, or use dona rollout lift after another kind of rollback", limits.Quote(variant))
	case len(added) == 0:
		added = []string{found}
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
	switch {
	case phase.Live() && !slices.Equal(added, []string{comparison.Migration}) && len(all) > len(accepted): // the counts so far include the difference
		return cmp.Or(tx.Delete(calls.ComparisonKey(service, r.GetId())), tx.Delete(runKey(service, verdict.PlanOf(r.GetSpec()).ComparisonQuery())))
	case phase == RolledBack && comparison.Covers(all, found):
		return c.retryAccepted(tx, actor, service, variant)
	}
	return nil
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
