package verdictsim

import (
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
)

// A backendReport joins runs on the seeds that all of them have. The first run is the reference.
type backendReport struct {
	runs []backendRun
	rule backendRun

	healthy, faulty []backendPlan
	// stopped are the faults that the usual rule stops at ten or more calls a second, where stable works.
	stopped []backendPlan
}

func newBackendReport(runs []backendRun) backendReport {
	r := backendReport{runs: runs, rule: backendRun{"The usual rule", map[uint64]backendResult{}}}
	for _, seed := range slices.Sorted(maps.Keys(runs[0].results)) {
		if slices.ContainsFunc(runs, func(run backendRun) bool { return run.results[seed].Plan == "" }) {
			continue
		}
		p := generateBackend(seed)
		r.rule.results[seed] = p.underUsualRule()
		if p.healthy() {
			r.healthy = append(r.healthy, p)
			continue
		}
		r.faulty = append(r.faulty, p)
		if p.rate >= 10 && r.rule.results[seed].RolledBack && p.stableWorks() {
			r.stopped = append(r.stopped, p)
		}
	}
	return r
}

// A backendFilter selects releases by their plan and their result in one run.
type backendFilter func(backendPlan, backendResult) bool

func wasPromoted(_ backendPlan, r backendResult) bool   { return r.Promoted }
func wasRolledBack(_ backendPlan, r backendResult) bool { return r.RolledBack }
func wasUndecided(_ backendPlan, r backendResult) bool  { return !r.Promoted && !r.RolledBack }

func (run backendRun) where(plans []backendPlan, matches backendFilter) []backendPlan {
	return slices.DeleteFunc(slices.Clone(plans), func(p backendPlan) bool { return !matches(p, run.results[p.seed]) })
}

func (run backendRun) median(plans []backendPlan, value func(backendResult) int) int {
	if len(plans) == 0 {
		return 0
	}
	var values []int
	for _, p := range plans {
		values = append(values, value(run.results[p.seed]))
	}
	slices.Sort(values)
	return values[len(values)/2]
}

func harmOf(r backendResult) int    { return r.Harmed }
func secondsOf(r backendResult) int { return r.Seconds }

// laterThanReference selects the releases that the reference promoted, and a run did not within the slack.
func (r backendReport) laterThanReference(slackSeconds int) backendFilter {
	return func(p backendPlan, got backendResult) bool {
		reference := r.runs[0].results[p.seed]
		inTime := got.Promoted && got.Seconds <= reference.Seconds+slackSeconds
		return reference.Promoted && !inTime
	}
}

func (r backendReport) print(w io.Writer) {
	r.printTargets(w)
	r.printHealthyGroups(w)
	r.printFaultyGroups(w)
	r.printMisses(w)
}

// printRow prints one cell for each run, and one for the usual rule.
func (r backendReport) printRow(w io.Writer, label string, cell func(backendRun) string) {
	for _, run := range append(slices.Clone(r.runs), r.rule) {
		label += " | " + cell(run)
	}
	fmt.Fprintf(w, "| %s |\n", label)
}

func (r backendReport) printHeader(w io.Writer, label string) {
	fmt.Fprintln(w)
	r.printRow(w, label, func(run backendRun) string { return run.name })
	fmt.Fprintln(w, strings.Repeat("|---", len(r.runs)+2)+"|")
}

func (r backendReport) printTargets(w io.Writer) {
	count := func(label string, plans []backendPlan, matches backendFilter) {
		r.printRow(w, label, func(run backendRun) string {
			return fmt.Sprintf("%d of %d", len(run.where(plans, matches)), len(plans))
		})
	}
	inTime := func(label string, slackSeconds int) {
		plans := r.runs[0].where(r.healthy, wasPromoted)
		r.printRow(w, label+r.runs[0].name, func(run backendRun) string {
			n := len(plans) - len(run.where(plans, r.laterThanReference(slackSeconds)))
			return fmt.Sprintf("%d of %d (%.1f%%)", n, len(plans), 100*float64(n)/float64(max(len(plans), 1)))
		})
	}
	r.printHeader(w, "Releases of backends")
	count("Healthy, and rolled back", r.healthy, wasRolledBack)
	count("Healthy, and undecided", r.healthy, wasUndecided)
	inTime("Healthy, and promoted no later than with ", 0)
	inTime("Healthy, and promoted at most 5 s later than with ", 5)
	r.printRow(w, "Median seconds to promote", func(run backendRun) string {
		return fmt.Sprint(run.median(run.where(r.healthy, wasPromoted), secondsOf))
	})
	count("Faulty, and promoted", r.faulty, wasPromoted)
	count("Faults that the usual rule stops at 10 or more calls a second: promoted", r.stopped, wasPromoted)
	count("The same faults: undecided", r.stopped, wasUndecided)
	r.printRow(w, "The same faults: median calls harmed", func(run backendRun) string { return fmt.Sprint(run.median(r.stopped, harmOf)) })
}

type backendGroup struct {
	name     string
	contains func(backendPlan) bool
}

func (g backendGroup) of(plans []backendPlan) []backendPlan {
	return slices.DeleteFunc(slices.Clone(plans), func(p backendPlan) bool { return !g.contains(p) })
}

func callerGroups() []backendGroup {
	return []backendGroup{
		{"HTTP", func(p backendPlan) bool { return p.protocol == overHTTP }},
		{"gRPC", func(p backendPlan) bool { return p.protocol == overGRPC }},
		{"xDS", func(p backendPlan) bool { return p.protocol == overXDS }},
		{"Cookies or a unit header", func(p backendPlan) bool { return p.affinity.keepsVersion() }},
		{"Three clients", func(p backendPlan) bool { return p.clients == 3 }},
		{"Hedged calls", func(p backendPlan) bool { return p.hedgeAfter > 0 }},
		{"Closed tabs", func(p backendPlan) bool { return p.closedTabs > 0 }},
		{"Long polls", func(p backendPlan) bool { return p.longPolls > 0 }},
	}
}

func healthyBackendGroups() []backendGroup {
	groups := []backendGroup{{"Unchanged", func(p backendPlan) bool { return p.event.kind == "" }}}
	for _, kind := range eventKinds {
		groups = append(groups, backendGroup{"With " + string(kind), func(p backendPlan) bool { return p.event.kind == kind }})
	}
	groups = append(groups, backendGroup{"Under 10 calls a second", func(p backendPlan) bool { return p.rate < 10 }})
	return append(groups, callerGroups()...)
}

func faultyBackendGroups() (groups []backendGroup) {
	for _, kind := range defectKinds {
		groups = append(groups, backendGroup{string(kind), func(p backendPlan) bool { return p.defect.kind == kind }})
	}
	return append(groups, callerGroups()...)
}

func (r backendReport) printHealthyGroups(w io.Writer) {
	r.printHeader(w, "Healthy: rolled back, undecided, later than with "+r.runs[0].name)
	for _, group := range healthyBackendGroups() {
		plans := group.of(r.healthy)
		r.printRow(w, fmt.Sprintf("%s (%d)", group.name, len(plans)), func(run backendRun) string {
			return fmt.Sprintf("%d, %d, %d", len(run.where(plans, wasRolledBack)), len(run.where(plans, wasUndecided)), len(run.where(plans, r.laterThanReference(0))))
		})
	}
}

func (r backendReport) printFaultyGroups(w io.Writer) {
	for _, table := range []struct {
		title string
		plans []backendPlan
	}{{"Faults that the usual rule stops", r.stopped}, {"All faults", r.faulty}} {
		r.printHeader(w, table.title+": promoted, undecided, median harm")
		for _, group := range faultyBackendGroups() {
			plans := group.of(table.plans)
			r.printRow(w, fmt.Sprintf("%s (%d)", group.name, len(plans)), func(run backendRun) string {
				return fmt.Sprintf("%d, %d, %d", len(run.where(plans, wasPromoted)), len(run.where(plans, wasUndecided)), run.median(plans, harmOf))
			})
		}
	}
}

// printMisses lists the releases of the last run that count against a target.
func (r backendReport) printMisses(w io.Writer) {
	last := r.runs[len(r.runs)-1]
	for _, miss := range []struct {
		title string
		plans []backendPlan
	}{
		{"Healthy, but rolled back", last.where(r.healthy, wasRolledBack)},
		{"Healthy, but later", last.where(r.healthy, r.laterThanReference(0))},
		{"Faulty, but promoted", last.where(r.stopped, wasPromoted)},
	} {
		for _, p := range miss.plans {
			fmt.Fprintf(w, "\n%s: seed %d %s\n", miss.title, p.seed, p)
			for _, run := range append(slices.Clone(r.runs), r.rule) {
				fmt.Fprintf(w, "  %s: %s\n", run.name, run.results[p.seed])
			}
		}
	}
}
