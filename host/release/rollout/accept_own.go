package rollout

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/testrun"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file limits what can be accepted, and rejects the names of a check that can have no effect.

// exceededLimit returns the limit that a variant's differences exceed, or 0. The names of checks have
// their own, because one deliberate change can fail hundreds of tests.
func exceededLimit(differences []string) int {
	own := len(classify.OnlyOwn(differences))
	switch {
	case len(differences)-own > comparegate.MaxAccepted:
		return comparegate.MaxAccepted
	case own > protocol.MaxDifferences:
		return protocol.MaxDifferences
	}
	return 0
}

// acceptIfEffective is accept for an operator's request. Any name may precede its variant's rollout.
func (c *Controller) acceptIfEffective(tx store.Tx, actor string, req *donav1.ControlRolloutRequest) error {
	r := &statev1.Rollout{}
	err := records.LoadOptional(tx, records.Key(req.Service), r)
	hasRun := req.Variant == "" || req.Variant == r.Spec.GetCanaryVariant()
	if err == nil && hasRun {
		err = checkEffect(tx, r, req.Differences)
	}
	if err != nil {
		return err
	}
	return c.accept(tx, actor, req)
}

// checkEffect rejects a name that a variant's newest rollout has shown to be useless.
func checkEffect(tx store.ReadTx, r *statev1.Rollout, differences []string) error {
	results, err := testrun.Results(tx, r)
	if err != nil {
		return err
	}
	tests := testDifferences(r, results)
	for i, difference := range differences {
		reason := ""
		switch check := checkOf(r, difference); {
		case check == nil && lacksCheck(r, difference):
			reason = "its rollout has no such check"
		case check == nil:
		case releasetests.IsCheck(check) && phaseOf(r.State) == Promoted:
			reason = "its tests do not run after its promotion"
		case releasetests.IsCheck(check) && len(tests) > 0 && !coversAny(classify.Canonical(difference), tests):
			reason = "its last run had no such test or suite"
		case breachedWithoutNames(r, check.Name):
			reason = "that check's breach has no names that can be accepted"
		}
		if reason != "" {
			const format = "is %s, which can have no effect for %s, because %s; see dona rollout report %s"
			return precondition(fmt.Sprintf("differences[%d]", i), format, limits.Quote(difference), r.Spec.CanaryVariant, reason, r.Spec.Service)
		}
	}
	return nil
}

// checkOf returns the check that an own difference names, or nil.
func checkOf(r *statev1.Rollout, difference string) *donav1.AnalysisQuery {
	for _, q := range r.GetSpec().GetAnalysis() {
		if classify.IsOwnOf(q.Name, difference) {
			return q
		}
	}
	return nil
}

// lacksCheck reports whether a difference, which names none of a rollout's checks, requires one that
// the rollout will not get. After an abort, the name is for the next rollout.
func lacksCheck(r *statev1.Rollout, difference string) bool {
	phase := phaseOf(r.GetState())
	applies := phase.Live() || phase == Promoted || phase == RolledBack
	mayGain := mayGainTests(r) && classify.IsOwnOf(releasetests.CheckName, difference)
	return applies && classify.IsOwn(difference) && !mayGain
}

// testDifferences names every test of results that allow a verdict. Other results may be incomplete.
func testDifferences(r *statev1.Rollout, results *donav1.TestResults) (names []string) {
	e := releasetests.Evaluate(results, "", "")
	if e.Verdict == donav1.Verdict_VERDICT_MISSING {
		return nil
	}
	check := r.Spec.Analysis[testrun.CheckIndex(r)].Name
	for _, name := range releasetests.Names(slices.Concat(results.Tests, e.Stopping())) {
		names = append(names, classify.Own(check, name))
	}
	return names
}

func coversAny(entry string, differences []string) bool {
	return slices.ContainsFunc(differences, func(difference string) bool { return classify.Covers([]string{entry}, difference) })
}

// breachedWithoutNames reports whether a check has caused a rollback before the promotion, and has
// named no failure of its own.
func breachedWithoutNames(r *statev1.Rollout, check string) bool {
	breached := r.GetCause().GetCause() == donav1.RolloutStatus_CAUSE_BREACH && r.Cause.BreachedCheck == check
	named := slices.ContainsFunc(r.BreachDifferences, func(difference string) bool { return classify.IsOwnOf(check, difference) })
	return breached && !named
}
