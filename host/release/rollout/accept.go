package rollout

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func checkAccept(req *donav1.ControlRolloutRequest) error {
	if limit := exceededLimit(req.GetDifferences()); limit > 0 {
		return refusal.Field("differences", "must have at most %d entries, got %d", limit, len(req.Differences))
	}
	for i, text := range req.GetDifferences() {
		if err := cmp.Or(comparison.CheckAcceptable(text), limits.Text(text, limits.ReasonLen)); err != nil && text != comparison.Migration {
			return refusal.Field(fmt.Sprintf("differences[%d]", i), "%v; got %s", err, limits.Quote(text))
		}
		if n := len(classify.Unescaped(text)); n > protocol.MaxDifferenceBytes {
			return refusal.Field(fmt.Sprintf("differences[%d]", i), "must have a name of at most %d bytes, got %d", protocol.MaxDifferenceBytes, n)
		}
	}
	return refusal.Check("variant", limits.OptionalName(req.GetVariant()))
}

// accept records deliberate differences of a variant, before, during or after its rollout.
func (c *Controller) accept(tx store.Tx, actor string, req *donav1.ControlRolloutRequest) error {
	service, r := req.GetService(), &statev1.Rollout{}
	if err := records.LoadOptional(tx, records.Key(service), r); err != nil {
		return err
	}
	variant := cmp.Or(req.GetVariant(), r.GetSpec().GetCanaryVariant())
	accepted, err := records.AcceptedFor(tx, service, variant)
	if err != nil {
		return err
	}
	if variant != r.GetSpec().GetCanaryVariant() {
		r = nil
	}
	var added []string
	for _, difference := range req.GetDifferences() {
		added = append(added, classify.Canonical(difference))
	}
	found, phase := differencesOf(r), phaseOf(r.GetState())
	compares := comparegate.Selected(r.GetSpec()) || r.GetSpec().GetRehearse()
	onlyOwn := len(added) > 0 && len(classify.WithoutOwn(added)) == 0
	affectsCounts := !onlyOwn && !slices.Equal(added, []string{comparison.Migration})
	switch {
	case variant == "", req.GetVariant() == "" && phase == Promoted:
		return precondition("variant", "is required, because service %s has no release in progress or rolled back", service)
	case phase.Live() && !compares && affectsCounts:
		return precondition("variant", "is %s, whose rollout does not use the compare gate", limits.Quote(variant))
	case phase.Live() && r.GetDeferred() != 0:
		return precondition("variant", "is %s, whose rollback is deferred: try again when it has completed", limits.Quote(variant))
	case len(added) == 0 && len(found) == 0:
		return precondition("differences", "is empty, and the newest rollout found no difference in %s: name one, or use dona rollout lift after another kind of rollback", limits.Quote(variant))
	case len(added) == 0:
		added = found
	}
	all := records.Union(accepted, added)
	if phase == RolledBack { // a promotion has moved them to the record, which the next attempt replaces
		all = records.Union(all, classify.OnlyOwn(r.GetAccepted()))
	}
	if limit := exceededLimit(all); limit > 0 {
		return precondition("differences", "would exceed the limit of %d for one variant: accept a prefix, a suite, or a symptom for all routes instead", limit)
	}
	if err := records.SaveAccepted(tx, service, variant, all); err != nil {
		return err
	}
	detail := map[string]string{"id": r.GetId(), "variant": variant, "differences": audit.Value(added), "reason": req.GetReason()}
	if err := c.o.Audit.Append(tx, service, audit.Entry{Kind: "difference.accept", Actor: actor, Detail: detail}); err != nil {
		return err
	}
	if slices.Contains(added, comparison.Migration) {
		if err := c.barAfterMigration(tx, service); err != nil {
			return err
		}
	}
	switch {
	case phase.Live() && affectsCounts && len(all) > len(accepted): // the counts so far include the difference
		return c.compareAgain(tx, service, r)
	case phase == RolledBack && (allowsRetry(all, found) || allowsRetry(all, r.GetAllDifferences())):
		return c.retryAccepted(tx, actor, service, variant)
	}
	return nil
}

// barAfterMigration keeps requests from the replaced variants. The data stays migrated, whatever
// becomes of the release that has migrated it.
func (c *Controller) barAfterMigration(tx store.Tx, service string) error {
	if err := c.variants.BarReplaced(tx, service, records.AfterMigration); err != nil {
		return err
	}
	if plane, ok := c.o.Service.(republisher); ok {
		return plane.Republish(tx, service)
	}
	return nil
}

// compareAgain discards the comparison of a live rollout, and a rehearsal that it still waits for.
func (c *Controller) compareAgain(tx store.Tx, service string, r *statev1.Rollout) error {
	keys := []string{callcounts.ComparisonKey(service, r.GetId())}
	for i, q := range r.GetSpec().GetAnalysis() {
		if comparegate.IsCheck(q) || rehearse.IsCheck(q) && !running(r) {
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
