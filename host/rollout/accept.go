package rollout

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/limits"
	"github.com/dodona-project/dodona/host/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/comparison"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	maxDifferences      = 16 // per variant
	maxAcceptedVariants = 16 // per service; the oldest is forgotten
)

func acceptedKey(service string) string { return "svc/" + service + "/accepted" }

// acceptedDifferences are those that the compare gate ignores until their variant is promoted.
type acceptedDifferences []*statev1.VariantDifferences

func loadAccepted(tx store.ReadTx, service string) (acceptedDifferences, error) {
	var record statev1.AcceptedDifferences
	err := loadOptional(tx, acceptedKey(service), &record)
	return record.Variants, err
}

func (a acceptedDifferences) of(variant string) []string {
	for _, v := range a {
		if v.Variant == variant {
			return v.Differences
		}
	}
	return nil
}

// saveAccepted replaces the accepted differences of one variant.
func saveAccepted(tx store.Tx, service, variant string, differences []string) error {
	all, err := loadAccepted(tx, service)
	if err != nil {
		return err
	}
	all = slices.DeleteFunc(all, func(v *statev1.VariantDifferences) bool { return v.Variant == variant })
	if len(differences) > 0 {
		all = append(all, &statev1.VariantDifferences{Variant: variant, Differences: differences})
	}
	if len(all) == 0 {
		return tx.Delete(acceptedKey(service))
	}
	return store.Save(tx, acceptedKey(service), &statev1.AcceptedDifferences{Variants: all[max(0, len(all)-maxAcceptedVariants):]})
}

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

func (p Plan) acceptAdvice() string {
	return fmt.Sprintf("if that is intended, run: dona rollout accept %s --variant %s", p.spec.GetService(), p.Canary)
}

// differenceOf names what looks worse in a live rollout, or what the compare gate rolled back.
func differenceOf(r *statev1.Rollout) string {
	i := planOf(r.GetSpec()).compareGate()
	if i < 0 || i >= len(r.GetAnalysisState()) {
		return ""
	}
	breached := i < len(r.GetAnalysis()) && r.GetAnalysis()[i].GetVerdict() == donav1.Verdict_VERDICT_BREACH
	if !breached && !phaseOf(r.GetState()).Live() {
		return ""
	}
	return comparison.ParseAssessment(r.GetAnalysisState()[i]).Difference
}

// accept records deliberate differences of a variant, before, during or after its rollout.
func (c *Controller) accept(tx store.Tx, actor string, req *donav1.ControlRolloutRequest) error {
	service, r := req.GetService(), &statev1.Rollout{}
	accepted, err := loadAccepted(tx, service)
	if err := cmp.Or(err, loadOptional(tx, recordKey(service), r)); err != nil {
		return err
	}
	variant := cmp.Or(req.GetVariant(), r.GetSpec().GetCanaryVariant())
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
	all := slices.Compact(slices.Sorted(slices.Values(slices.Concat(accepted.of(variant), added))))
	if len(all) > maxDifferences {
		return precondition("differences", "would exceed the limit of %d for one variant: accept a symptom for all routes instead", maxDifferences)
	}
	if err := saveAccepted(tx, service, variant, all); err != nil {
		return err
	}
	detail := map[string]string{"id": r.GetId(), "variant": variant, "differences": audit.Value(added), "reason": req.GetReason()}
	if err := c.o.Audit.Append(tx, service, audit.Entry{Kind: "difference.accept", Actor: actor, Detail: detail}); err != nil {
		return err
	}
	switch {
	case phase.Live() && !slices.Equal(added, []string{comparison.Migration}) && len(all) > len(accepted.of(variant)): // the counts so far include the difference
		return cmp.Or(tx.Delete(comparisonKey(service, r.GetId())), tx.Delete(runKey(service, planOf(r.GetSpec()).compareGate())))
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
	return c.retryAfterLift(tx, service, variant)
}
