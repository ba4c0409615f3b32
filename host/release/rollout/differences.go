package rollout

import (
	"slices"
	"strings"

	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// namedDifferences returns the valid names that the plugin of a deciding check gave its breach.
func (c Check) namedDifferences() []string {
	if c.Verdict != Breach || c.advisory {
		return nil
	}
	return slices.DeleteFunc(slices.Clone(c.Result.Took.Differences), func(name string) bool { return comparison.CheckAcceptable(name) != nil })
}

// differencesOf names what the plugins found in a rollout. Unless one of them has named a built-in
// difference, that of the compare gate comes first.
func differencesOf(r *statev1.Rollout) []string {
	named := r.GetBreachDifferences()
	if len(classify.WithoutOwn(named)) > 0 {
		return named
	}
	if ofGate := differenceOf(r); ofGate != "" && !slices.Contains(named, ofGate) {
		return append([]string{ofGate}, named...)
	}
	return named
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
	return r.GetDifference()
}

// recordDifferences notes everything that the checks of a rollback have found, which can be more
// than differencesOf. The affected routes replace a symptom of the whole service.
func (c *Controller) recordDifferences(tx store.ReadTx, r *statev1.Rollout, d Decision) error {
	decisive := differencesOf(r)
	rollsBack := d.Next.Phase == RolledBack || d.Next.deferred == RolledBack
	differs := func(check Check) bool {
		return check.Verdict == Breach && !check.advisory && check.effects.Difference != ""
	}
	if !rollsBack || !slices.ContainsFunc(d.Checks, differs) {
		return nil
	}
	compared, err := callcounts.LoadComparison(tx, r.GetSpec().GetService(), r, c.o.WallClock())
	routes := comparison.Differences(compared)
	for _, check := range d.Checks {
		if check.Provider == rehearse.Provider && check.Verdict == Breach {
			routes = append(routes, rehearse.AcceptEntries(check.Result.Took.Evidence)...)
			r.LostContent = rehearse.HasLostContent(check.Result.Took.Evidence)
		}
	}
	routes = comparison.Entries(routes)
	unlocated := slices.DeleteFunc(slices.Clone(decisive), func(name string) bool {
		return classify.Covers(routes, name) || slices.ContainsFunc(routes, func(route string) bool { return strings.HasPrefix(route, name+":") })
	})
	r.AllDifferences = records.Union(unlocated, routes)
	if exceededLimit(r.AllDifferences) > 0 {
		r.AllDifferences = decisive
	}
	return err
}
