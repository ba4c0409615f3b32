package rollout

import (
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/testrun"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// This file adds the check of a canary's own tests to its rollout. Package testrun has their lease.

// Tests returns the leases of the canaries' own tests.
func (c *Controller) Tests() *testrun.Leases {
	return &testrun.Leases{Variants: c.variants, Reported: c.again}
}

func testsCheck(name string) *donav1.AnalysisQuery {
	return &donav1.AnalysisQuery{Name: name, Provider: releasetests.Provider, NoMaxValue: true, When: beforeTraffic}
}

// checkTestsQuery allows the check in a request, where it makes tests mandatory, but no variation of it.
func checkTestsQuery(at string, q *donav1.AnalysisQuery) error {
	if releasetests.IsCheck(q) && !proto.Equal(q, testsCheck(q.Name)) {
		return refusal.Field(at, "is the check of the release's own tests, which must run before traffic, and accepts no bound or other setting")
	}
	return nil
}

// addTestsCheck appends the check, so that the others keep their indexes. It does not count toward
// their limit, and gives way to a check of the user that has its name.
func addTestsCheck(spec *donav1.StartRolloutRequest) {
	name := releasetests.CheckName
	for slices.ContainsFunc(spec.Analysis, func(q *donav1.AnalysisQuery) bool { return q.Name == name }) {
		name = "dona-" + name
	}
	spec.Analysis = append(spec.Analysis, testsCheck(name))
}

// withoutTestsCheck returns a spec as it was requested.
func withoutTestsCheck(spec *donav1.StartRolloutRequest) *donav1.StartRolloutRequest {
	spec = proto.CloneOf(spec)
	spec.Analysis = slices.DeleteFunc(spec.Analysis, releasetests.IsCheck)
	return spec
}

func mayGainTests(r *statev1.Rollout) bool {
	return testrun.BeforeTraffic(r) && testrun.CheckIndex(r) < 0
}

// noteTests adds the check to a record if its canary has tests, and reports whether it did.
func (c *Controller) noteTests(tx store.ReadTx, r *statev1.Rollout) (added bool, _ error) {
	if !mayGainTests(r) {
		return false, nil
	}
	hasTests, err := c.variants.HasTests(tx, r.Spec.Service, r.Spec.CanaryVariant)
	if hasTests {
		addTestsCheck(r.Spec)
	}
	return hasTests, err
}

// saveWithTests writes a record that has gained the check, and takes its canary off standby.
func (c *Controller) saveWithTests(tx store.Tx, r *statev1.Rollout) error {
	s, err := stateOf(r)
	if err != nil {
		return err
	}
	if _, err := c.putSplit(tx, r.Spec.Service, s); err != nil {
		return err
	}
	return store.Save(tx, records.Key(r.Spec.Service), r)
}

// ExpectTests is called before an endpoint with tests registers. A rollout that waits for its variant
// gains the check now, because the endpoint could get a request by failover before the next tick.
func (c *Controller) ExpectTests(ctx context.Context, service, variant string) error {
	return c.updateAsRequired(ctx, func(tx store.Tx, durability store.Durability) error {
		r := &statev1.Rollout{}
		err := records.LoadOptional(tx, records.Key(service), r)
		switch {
		case err != nil || r.GetSpec().GetCanaryVariant() != variant || !mayGainTests(r):
			return corruption.Ignore(err) // a corrupt rollout stands still, and must not keep an endpoint out
		case durability != store.Hard:
			return records.ErrNeedsDurable
		}
		addTestsCheck(r.Spec)
		return c.saveWithTests(tx, r)
	})
}

// testsSummary returns what a status shows of a rollout's tests, or nil if it has none.
func testsSummary(tx store.ReadTx, r *statev1.Rollout, accepted []string) (*donav1.TestSummary, error) {
	stored, err := testrun.Summary(tx, r)
	at := testrun.CheckIndex(r)
	if err != nil || at < 0 {
		return stored, err
	}
	summary := proto.CloneOf(stored)
	for _, name := range slices.Concat(summary.Regressions, summary.Unmatched) {
		if classify.Covers(accepted, classify.Own(r.Spec.Analysis[at].Name, name)) {
			summary.Accepted = append(summary.Accepted, name)
		}
	}
	return summary, nil
}

// awaitsTests reports whether a check has to wait. All wait while results are expected, so that they
// get them, and so that the writes of the tests do not disturb a rehearsal.
func (q Query) awaitsTests(p testrun.Progress) bool {
	return p.Expected() || q.Provider == releasetests.Provider && p.Stage == testrun.Blocked
}

// withTestProgress returns the check as it is while the rollout waits for the canary's tests.
func (c Check) withTestProgress(p testrun.Progress) Check {
	if c.Provider != releasetests.Provider {
		c.effects.Waiting = c.effects.Waiting || c.effects.Pending && p.Stage == testrun.Running
		return c
	}
	waiting := Check{Name: c.Name, Provider: c.Provider, Bound: c.Bound}
	switch p.Stage {
	case testrun.Due:
		return waiting.with(Missing, "%s", p.Detail).because(donav1.AnalysisResult_CAUSE_NOT_MEASURED)
	case testrun.Running:
		waiting.runningSince, waiting.effects.Pending = p.Since, true
		return waiting.with(Missing, "%s", p.Detail).because(donav1.AnalysisResult_CAUSE_RUNNING)
	case testrun.Blocked:
		return waiting.with(Missing, "%s; %s", p.Detail, p.Advice)
	case testrun.Reported:
		if c.cause == donav1.AnalysisResult_CAUSE_NOT_MEASURED {
			c.Detail = "finished; comparing the results"
		}
		if c.Verdict == Missing && !c.effects.Pending && p.Advice != "" {
			return c.with(Missing, "%s; %s", c.Detail, p.Advice)
		}
	}
	return c
}
