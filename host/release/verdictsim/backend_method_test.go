package verdictsim

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"
)

func TestBackendGeneratorCoversEveryGroup(t *testing.T) {
	var healthy, faulty []backendPlan
	for seed := range uint64(650) {
		p := generateBackend(seed)
		if again := generateBackend(seed); again != p {
			t.Fatalf("seed %d gives both %s and %s", seed, p, again)
		}
		if p.healthy() {
			healthy = append(healthy, p)
		} else {
			faulty = append(faulty, p)
		}
	}
	if len(healthy) != 500 {
		t.Errorf("%d releases are healthy, want 500", len(healthy))
	}
	for _, group := range healthyBackendGroups() {
		if !slices.ContainsFunc(healthy, group.contains) {
			t.Errorf("no healthy release is in the group %q", group.name)
		}
	}
	for _, group := range faultyBackendGroups() {
		if !slices.ContainsFunc(faulty, group.contains) {
			t.Errorf("no faulty release is in the group %q", group.name)
		}
	}
}

func TestUsualRule(t *testing.T) {
	impatient := func(p *backendPlan) { p.deadline = 400 * time.Millisecond }
	leaving := func(p *backendPlan) { p.closedTabs, p.longPolls, p.deadline = 0.1, 0.1, time.Second }
	for name, c := range map[string]struct {
		plan    backendPlan
		stops   bool
		seconds int
		harms   bool
	}{
		"unchanged":         {plainBackend(defect{}), false, 240, false},
		"callers who leave": {plainBackend(defect{}, leaving), false, 240, false},
		"errors":            {plainBackend(defect{kind: serverErrors, share: 0.1}), true, 60, true},
		"short timeouts":    {plainBackend(defect{kind: hangs, share: 0.1}, impatient), true, 60, true},
		"a slow tail":       {plainBackend(defect{kind: slowTail, share: 0.1, delay: time.Second}), true, 60, true},
		"only at 100%":      {plainBackend(defect{kind: errorsUnderLoad, share: 1, load: 0.8}), true, 240, true},
		"only 404s":         {plainBackend(defect{kind: onlyNotFound, share: 1}), false, 240, true},
	} {
		got := c.plan.underUsualRule()
		rightVerdict := got.RolledBack == c.stops && got.Promoted != c.stops && got.Seconds == c.seconds
		if !rightVerdict || (got.Harmed > 0) != c.harms {
			t.Errorf("%s: %s", name, got)
		}
	}
}

// The harm of a release is the difference from a calculation, which must agree with the real proxies.
func TestUnchangedBackendHarmsNobody(t *testing.T) {
	for _, via := range []protocol{overHTTP, overGRPC, overXDS} {
		p := plainBackend(defect{}, calledOver(via, 2*time.Second), withNotFound(0.1))
		p.closedTabs, p.longPolls, p.errors = 0.05, 0.05, 0.002
		if via != overXDS {
			p.hedgeAfter = 60 * time.Millisecond
		}
		if got := p.run(t, nil); got.Harmed > 0 || !got.Promoted {
			t.Errorf("%s: %s", via, got)
		}
	}
}

func TestBackendReportJoinsFiles(t *testing.T) {
	promotedAfter := func(seed uint64, seconds int) backendResult {
		return backendResult{Seed: seed, Promoted: true, Seconds: seconds}
	}
	write := func(name string, results ...backendResult) backendRun {
		file := filepath.Join(t.TempDir(), name+".jsonl")
		for _, r := range results {
			r.Plan = generateBackend(r.Seed).String()
			must(t, r.appendTo(file))
		}
		run, err := readBackendRun(file)
		must(t, err)
		return run
	}
	var text strings.Builder
	newBackendReport([]backendRun{
		write("old", promotedAfter(3, 120), promotedAfter(4, 120), promotedAfter(5, 120), promotedAfter(6, 120), promotedAfter(7, 120)),
		write("new", promotedAfter(3, 120), promotedAfter(4, 123), promotedAfter(5, 200), backendResult{Seed: 6, RolledBack: true, Seconds: 30}),
	}).print(&text)
	for _, want := range []string{
		"| Healthy, and rolled back | 0 of 4 | 1 of 4 |",
		"no later than with old | 4 of 4 (100.0%) | 1 of 4 (25.0%) |",
		"at most 5 s later than with old | 4 of 4 (100.0%) | 2 of 4 (50.0%) |",
		"Healthy, but rolled back: seed 6 ",
	} {
		if !strings.Contains(text.String(), want) {
			t.Errorf("the report lacks %q:\n%s", want, &text)
		}
	}
}
