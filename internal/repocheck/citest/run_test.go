//go:build linux

package citest

import (
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

const (
	noRecord = "never ran"
	failure  = `=== FAILED suite (\w+)`
	leftOut  = `left out +(\S+)`
)

func TestEverythingRunsOnceWithoutARecordAndWithAll(t *testing.T) {
	c := newCheckout(t)
	for _, r := range []result{c.run(0), c.run(0, "--all")} {
		c.expect("passed", r.suites(`=== passed suite (\w+)`), suiteNames(t)...)
		c.expect("left out", r.suites(leftOut))
		want := map[string]int{
			"test": 1, "lint": 1, "cross": 1, "compat": 1, "api-check": 1, "proto-check": 1, "ui-check": 1, "dist-quick": 1,
			"compat with all":                   1,
			"race-quick example.com/m/host/api": 1, "test example.com/m/host/api": 0,
			"race-quick example.com/m/sdk/worker": 1, "test example.com/m/sdk/worker": 1, // it depends on the detector
			"race-quick example.com/m/builtin": 0, "test example.com/m/builtin": 1,
		}
		for _, s := range table(t) {
			if s.target != "-" {
				want[s.target] = 1
			}
			for _, path := range s.paths {
				if isDir(t, path) {
					want["test-long "+filepath.Join("example.com/m", path)] = 1
				}
			}
		}
		for call, n := range want {
			if r.count(call) != n {
				t.Errorf("%s ran %d times, want %d", call, r.count(call), n)
			}
		}
	}
	files, err := filepath.Glob(c.cache + "/dodona/ci/times/*")
	must(t, err)
	for _, row := range []string{"\nlint\t-\tpassed\t", "\ntest-long\thost/api\tpass\t1.5\n"} {
		if times := read(t, files[0]); !strings.Contains(times, row) {
			t.Errorf("the times lack %q:\n%s", row, times)
		}
	}
}

func TestUnchangedSuitesTakeTurns(t *testing.T) {
	c := passedCheckout(t)
	rotating := slices.DeleteFunc(suiteNames(t), func(name string) bool { return name == "releases" || name == "upgrades" })
	var turns []string
	for range rotating {
		r := c.run(0)
		turn := r.selectedAs("waited longest")
		turns = append(turns, turn...)
		c.expect("passed", r.suites(`=== passed suite (\w+)`), append(turn, "releases")...)
		_, r.output, _ = strings.Cut(r.output, "The slowest packages")
		c.expect("left out in the summary, or run", append(r.suites(leftOut), turn...), append(rotating, "upgrades")...)
		for _, call := range []string{"test", "lint", "compat", "compat with the newest", "test-long example.com/m"} {
			if r.count(call) != 1 {
				t.Errorf("%s ran %d times", call, r.count(call))
			}
		}
		for suite, call := range map[string]string{"soak": "soak", "website": "test-setup", "redis": "test-long example.com/m/host/store/redis"} {
			if ran := r.count(call) > 0; ran != slices.Contains(turn, suite) {
				t.Errorf("in the turn of %s, %s ran %d times", turn, call, r.count(call))
			}
		}
	}
	c.expect("turns", turns, rotating...)
}

func TestAChangeSelectsTheSuitesOfItsPath(t *testing.T) {
	c := passedCheckout(t)
	owners := map[string][]string{}
	for _, s := range table(t) {
		for _, path := range s.paths {
			owners[path] = append(owners[path], s.name)
		}
	}
	for path, want := range owners {
		if slices.Contains(want, "*") {
			want = suiteNames(t)
		}
		for _, s := range table(t) {
			if slices.ContainsFunc(s.inputs, func(input string) bool { return strings.HasPrefix(path+"/", input+"/") }) {
				want = append(want, s.name)
			}
		}
		want = slices.DeleteFunc(want, func(name string) bool { return name == "releases" })
		if isDir(t, path) {
			path += "/p.go"
		}
		original := read(t, filepath.Join(c.dir, path))
		c.write(path, original+"changed\n")
		c.expect(path, c.run(0, "--list").selectedAs("changed"), want...)
		c.write(path, original)
	}
}

func TestOnlyContentCountsAsAChange(t *testing.T) {
	c := passedCheckout(t)
	changed := func(what string, want ...string) {
		t.Helper()
		r := c.run(0, "--list")
		c.expect(what, r.selectedAs("changed"), want...)
		c.expect(what, r.selectedAs(noRecord))
	}
	const untracked = "host/rollout/testdata/a ü.txt"
	c.write(untracked, "new")
	changed("untracked", "rollouts")
	c.commit()
	changed("committed", "rollouts")
	c.remove(untracked)
	changed("restored")
	c.remove("host/pool/p.go")
	changed("deleted", "pools")
	c.write("host/pool/p.go", "original\n")
	c.write(".cache/ignored", "new")
	changed("rewritten or ignored")
	c.write("host/poolside/p.go", "new")
	changed("a name that starts like a listed one", "host")
	c.remove("host/poolside/p.go")
	c.commit()
	clone := t.TempDir()
	c.git("clone", "-q", ".", clone)
	c.dir = clone
	changed("another clone")
	c.cache = t.TempDir()
	c.expect("another machine", c.run(0, "--list").selectedAs(""), suiteNames(t)...)
}

func TestAFaultInEachSuiteFailsTheRun(t *testing.T) {
	c := passedCheckout(t)
	for _, s := range table(t) {
		if s.name == "*" {
			continue
		}
		fault, target := s.paths[0]+"/FAULT", s.target
		if target == "-" {
			target = "test-long"
		}
		c.write(fault, target)
		if r := c.run(1); !slices.Contains(r.suites(failure), s.name) {
			t.Fatalf("%s did not fail:\n%s", s.name, r.output)
		}
		c.remove(fault)
	}
}

func TestAFailedSuiteRunsUntilItPasses(t *testing.T) {
	c := passedCheckout(t)
	c.write("host/pool/FAULT", "test-long")
	c.write("cmd/dona-kube/FAULT", "test-kubernetes")
	for range 2 {
		c.expect("failed", c.run(1).suites(failure), "pools", "kubernetes")
	}
	// This restores the content that passed at first.
	c.remove("host/pool/FAULT")
	c.remove("cmd/dona-kube/FAULT")
	c.expect("without a record", c.run(0).selectedAs(noRecord), "pools", "kubernetes")
	c.expect("without a record after passing", c.run(0, "--list").selectedAs(noRecord))
}

func TestOnlyTheSuitesThatFailedRunAgain(t *testing.T) {
	for name, tc := range map[string]struct {
		dir, fault string
		want       []string
	}{
		"long test":          {"host/pool", "test-long", []string{"pools"}},
		"data race":          {"host/api", "race-quick", []string{"api"}},
		"missing tool":       {"host/identity", "test-long tool", []string{"identity"}},
		"killed":             {"sdk/worker", "test-long kill", []string{"egress"}}, // the last package
		"two suites":         {"host/store", "test-long", []string{"stores", "redis"}},
		"package of a suite": {"cmd/dona/internal/setup", "test-long", []string{"website"}},
		"quick test":         {"builtin", "test", nil},
		"linter":             {"builtin", "lint", nil},
		"compatibility":      {"builtin", "compat", []string{"upgrades"}},
	} {
		t.Run(name, func(t *testing.T) {
			c := newCheckout(t)
			c.write(tc.dir+"/FAULT", tc.fault)
			c.expect("failed", c.run(1).suites(failure), tc.want...)
			c.expect("without a record", c.run(0, "--list").selectedAs(noRecord), tc.want...)
		})
	}
}

func TestANewPackageIsTested(t *testing.T) {
	for dir, suite := range map[string]string{"unlisted": "releases", "internal/unlisted": "releases", "sdk/worker/new/deep": "egress"} {
		t.Run(dir, func(t *testing.T) {
			c := passedCheckout(t)
			c.write(dir+"/p.go", "new")
			c.write(dir+"/FAULT", "test-long")
			c.expect("failed", c.run(1).suites(failure), suite)
		})
	}
}
