//go:build linux

package citest

import (
	"path"
	"slices"
	"strings"
	"testing"
)

// These patterns match the summary of a run.
const (
	failedStep  = `=== FAILED after \d+ s: make (\S+)`
	failedSuite = `=== FAILED suite (\w+)`
	passedSuite = `=== passed suite (\w+)`
)

// fixedTargets are the make targets of .ci/run without arguments.
var fixedTargets = []string{
	"tools", "proto-check", "ui-check", "api-check", "lint", "precompile", "race-quick", "test", "list-long", "test-long",
	"test-controller", "compat", "test-ship",
}

// featurePackages are the system tests of which the fixed run has only a feature's main scenario.
const featurePackages = "api boundaries checker console gateway healthchecks hostplugins identities mtls operations pools sidecar twohosts verdict"

func TestTheFixedRunIsAlwaysTheSame(t *testing.T) {
	c := newCheckout(t)
	first := c.run(0)
	c.expect("targets", first.targets(), fixedTargets...)
	packages := []string{"example.com/m", "example.com/m/" + sharedPackage}
	for name := range strings.FieldsSeq(featurePackages) {
		packages = append(packages, "example.com/m/internal/testing/e2e/"+name)
	}
	c.expect("long tests", first.after("test-long "), packages...)
	for call, want := range map[string]int{
		"race-quick example.com/m/host/api":   1,
		"test example.com/m/host/api":         0,
		"race-quick example.com/m/sdk/worker": 1,
		"test example.com/m/sdk/worker":       1, // its tests differ with the race detector
		"race-quick example.com/m/builtin":    0,
		"test example.com/m/builtin":          1,
		"skip TestQuick":                      1,
		"skip TestUnlisted":                   0,
		"skip " + testIn("pair_test.go"):      0,
		"skip " + testIn("zones_test.go"):     1,
	} {
		if got := first.count(call); got != want {
			t.Errorf("%s ran %d times, want %d", call, got, want)
		}
	}

	c.write("host/pool/p_test.go", "changed")
	c.expect("after a change", c.run(0).calls, first.calls...)
}

func TestEachFixedStepCanFailTheRun(t *testing.T) {
	for _, target := range fixedTargets {
		t.Run(target, func(t *testing.T) {
			c := newCheckout(t)
			if target == "race-quick" {
				c.write("sdk/FAULT", target)
			} else {
				c.write("FAULT", target)
			}
			r := c.run(1)
			if target != "list-long" {
				c.expect("failed", r.matches(failedStep), target)
			}
			if r.count("compat") != 1 {
				t.Errorf("the run did not continue:\n%s", r.output)
			}
		})
	}
}

func TestANamedSuiteRunsOnlyItsOwnTests(t *testing.T) {
	c := newCheckout(t)
	everyTest := []string{"TestUnlisted"}
	for _, s := range table(t) {
		for _, name := range s.paths {
			if !isDir(t, name) {
				everyTest = append(everyTest, testIn(name))
			}
		}
	}
	for _, s := range table(t) {
		var packages, own []string
		if s.name == "main" {
			packages = []string{"example.com/m/" + sharedPackage}
			own = []string{"TestUnlisted"}
		}
		for _, name := range s.paths {
			if !isDir(t, name) {
				own = append(own, testIn(name))
				name = path.Dir(name)
			}
			packages = append(packages, path.Join("example.com/m", name))
		}
		slices.Sort(packages)
		targets := []string{"tools", "list-long", "list-race"}
		var raced []string
		if s.name == "pools" {
			targets = append(targets, "race-quick")
			raced = []string{"example.com/m/host/pool"}
		}
		if s.target != "-" {
			targets = append(targets, s.target)
		}

		r := c.run(0, s.name)
		c.expect("packages of "+s.name, r.after("test-long "), slices.Compact(packages)...)
		c.expect("race tests of "+s.name, r.after("race-quick "), raced...)
		if len(packages) > 0 {
			targets = append(targets, "test-long")
			c.expect("tests that "+s.name+" runs or skips", append(r.after("skip "), own...), everyTest...)
		}
		c.expect("targets of "+s.name, r.targets(), targets...)
	}
}

func TestSeveralSuitesRunTogether(t *testing.T) {
	r := newCheckout(t).run(0, "proxy", "redis", "packages")
	for call, want := range map[string]int{
		"test-long": 1,
		"test-dist": 1,
		"test-long example.com/m/" + sharedPackage: 1,
		"skip " + testIn("proxy_guide_test.go"):    0,
		"skip " + testIn("three_machines_test.go"): 0,
		"skip TestUnlisted":                        1,
	} {
		if got := r.count(call); got != want {
			t.Errorf("%s ran %d times, want %d", call, got, want)
		}
	}
}

func TestWrongArgumentsRunNothing(t *testing.T) {
	c := newCheckout(t)
	for _, args := range [][]string{{"pool"}, {"pools", "--all"}, {"--all", "pools"}, {"."}, {"--help"}} {
		r := c.run(2, args...)
		c.expect("targets", r.targets())
		if !strings.Contains(r.output, "The suites are: main rollouts") {
			t.Errorf("%q: the error does not name the suites:\n%s", args, r.output)
		}
	}
	c.expect("--list", strings.Fields(c.run(0, "--list").output), suiteNames(t)...)
}

func TestANewPackageIsTested(t *testing.T) {
	for dir, args := range map[string][]string{"unlisted": nil, "internal/unlisted": nil, "host/poolside": {"host"}, "sdk/worker/new/deep": {"egress"}} {
		t.Run(dir, func(t *testing.T) {
			c := newCheckout(t)
			c.write(dir+"/p_test.go", "")
			c.write(dir+"/FAULT", "test-long")
			c.expect("failed", c.run(1, args...).matches(failedStep), "test-long")
		})
	}
}

func TestAllRunsEverySuiteAndResumes(t *testing.T) {
	c := newCheckout(t)
	others := slices.DeleteFunc(suiteNames(t), func(name string) bool { return name == "main" })

	// An ignored file is not part of the content, like a full disk or a missing tool.
	c.write(".gitignore", "/.cache/\nFAULT\n")
	c.write("host/pool/FAULT", "test-long kill")
	c.write("host/identity/FAULT", "test-long tool")
	c.write("FAULT", "test-kubernetes")
	broken := []string{"pools", "identity", "kubernetes"}
	r := c.run(1, "--all")
	c.expect("failed", r.matches(failedSuite), broken...)
	c.expect("passed or failed", append(r.matches(passedSuite), broken...), others...)
	for _, s := range table(t) {
		if s.target != "-" && r.count(s.target) != 1 {
			t.Errorf("%s ran %d times", s.target, r.count(s.target))
		}
	}
	if r.count("lint") != 1 {
		t.Errorf("the fixed run is missing:\n%s", r.output)
	}

	c.remove("host/pool/FAULT")
	c.remove("host/identity/FAULT")
	c.remove("FAULT")
	r = c.run(0, "--all")
	c.expect("resumed", r.matches(passedSuite), broken...)
	if r.count("lint") != 0 {
		t.Errorf("the fixed run was repeated:\n%s", r.output)
	}
	c.expect("when everything has passed", c.run(0, "--all").targets())
	c.expect("without --all", c.run(0).targets(), fixedTargets...)

	c.write("untracked ü.txt", "new")
	c.expect("after a change", c.run(0, "--all").matches(passedSuite), others...)
}

func TestAllDoesNotRecordARunDuringWhichAFileChanged(t *testing.T) {
	c := newCheckout(t)
	c.write("EDIT-lint", "")
	c.run(0, "--all")
	c.write("EDIT-lint", "")
	if r := c.run(0, "--all"); r.count("lint") != 1 {
		t.Errorf("the fixed run was not repeated:\n%s", r.output)
	}
}
