//go:build linux

package citest

import (
	"path/filepath"
	"strings"
	"testing"
)

// greenCheckout returns a checkout without records, whose parent commit is known to pass.
func greenCheckout(t *testing.T) *checkout {
	c := newCheckout(t)
	c.write(".ci/last-green", output(t, c.dir, "git", "rev-parse", "HEAD"))
	c.commit()
	return c
}

func (c *checkout) replace(name, old, replacement string) {
	c.Helper()
	text := read(c.T, filepath.Join(c.dir, name))
	if !strings.Contains(text, old) {
		c.Fatalf("%s lacks %q", name, old)
	}
	c.write(name, strings.Replace(text, old, replacement, 1))
}

func TestANewMachineSelectsWhatAChangeCanAffect(t *testing.T) {
	every := strings.Join(suiteNames(t), " ")
	for name, tc := range map[string]struct{ file, text, want string }{
		"store":             {"host/store/p.go", "original", "releases stores redis upgrades"},
		"embedded store":    {"host/store/embedded/p.go", "original", "releases stores upgrades"},
		"protocol":          {"proto/p.go", "original", "releases api sdk upgrades"},
		"rehearsal":         {"internal/rehearsal/p.go", "original", "releases rollouts browser"},
		"guide":             {"docs/guides/website.md", "original", "releases website"},
		"dependency":        {"go.sum", "original", every},
		"one target":        {"Makefile", "TEST_MODULE=cmd/dona-kube", "releases kubernetes"},
		"its variable":      {"Makefile", "KUBE_TOOLS := etcd", "releases kubernetes"},
		"prerequisite":      {"Makefile", "-out $(CACHE)/dist", "releases website packages"},
		"target outside CI": {"Makefile", "-job gateway", "releases"},
		"comment":           {"Makefile", "# Every target", "releases"},
		"every long test":   {"Makefile", "test-long: CONCURRENCY := -p 3", every},
		"environment":       {"Makefile", "export PATH := $(PATH)", every},
	} {
		t.Run(name, func(t *testing.T) {
			c := greenCheckout(t)
			c.replace(tc.file, tc.text, tc.text+"0")
			want := strings.Fields(tc.want)
			c.expect("before the commit", c.run(0, "--list").selectedAs(""), want...)

			c.commit()
			c.write("unrelated", "new")
			c.commit()
			r := c.run(0, "--list")
			c.expect("after a further commit", r.selectedAs(""), want...)
			c.expect("left out or selected", append(r.suites(leftOut), want...), suiteNames(t)...)
		})
	}
}

func TestAFailureOutranksTheGreenCommit(t *testing.T) {
	c := greenCheckout(t)
	c.write("host/pool/FAULT", "test-long")
	c.expect("failed", c.run(1).suites(failure), "pools")
	c.remove("host/pool/FAULT")
	c.expect("with the content of the green commit", c.run(0, "--list").selectedAs(noRecord), "pools")
}

func TestAnUnusableGreenCommitSelectsEverything(t *testing.T) {
	c := greenCheckout(t)
	for _, text := range []string{"", "HEAD\n", strings.Repeat("1", 40)} {
		c.write(".ci/last-green", text)
		c.expect(text, c.run(0, "--list").selectedAs("(always runs|.*last-green names no commit)"), suiteNames(t)...)
	}
	c.remove(".ci/last-green")
	c.expect("without the file", c.run(0, "--list").selectedAs(""), suiteNames(t)...)
}

func TestSuitesWithoutARecordGetTheirTurnsFirst(t *testing.T) {
	c := greenCheckout(t)
	c.write("host/rollout/p.go", "changed")
	c.expect("first run", c.run(0).selectedAs(""), "releases", "rollouts")
	c.expect("second run", c.run(0).selectedAs(""), "releases", "browser")
}

func TestOnlyATestedCommitIsAdvisedAsGreen(t *testing.T) {
	const advice = `To let new machines .*: (echo .*)`
	c := greenCheckout(t)
	c.write("host/pool/p.go", "changed")
	c.expect("uncommitted", c.run(0).suites(advice))
	c.commit()
	commands := c.run(0).suites(advice)
	if len(commands) != 1 {
		t.Fatalf("got the advice %q", commands)
	}
	output(t, c.dir, "sh", "-c", commands[0])
	c.commit()
	c.cache = t.TempDir()
	r := c.run(0)
	c.expect("on another machine", r.selectedAs(""), "releases")
	c.expect("further advice", r.suites(advice))
}
