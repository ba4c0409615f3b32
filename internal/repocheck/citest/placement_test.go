//go:build linux

package citest

import (
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestClonesRunAtOnePath(t *testing.T) {
	c := newCheckout(t)
	if exec.Command("unshare", "--mount", "true").Run() != nil {
		t.Skip("requires root")
	}
	c.mountPoint = filepath.Join(t.TempDir(), "checkout")
	want := "lint in " + c.mountPoint + " with " + c.cache + "/dodona/ci/golangci-lint" + c.mountPoint
	if r := c.run(0); r.count(want) != 1 {
		t.Errorf("no %q in %q", want, r.calls)
	}

	clone := t.TempDir()
	c.git("clone", "-q", ".", clone)
	c.dir = clone
	c.write("host/pool/FAULT", "test-long")
	r := c.run(1, "--all")
	c.expect("failed in the clone", r.suites(failure), "pools")
	c.expect("left out", r.suites(leftOut))
	if r.count(want) != 1 {
		t.Errorf("no %q in %q", want, r.calls)
	}
}

func TestACheckoutThatCannotBeMountedRunsInPlace(t *testing.T) {
	c := newCheckout(t)
	c.mountPoint = filepath.Join(c.dir, "go.mod", "not a directory")
	want := "lint in " + c.dir + " with its own cache"
	if r := c.run(0); r.count(want) != 1 {
		t.Errorf("no %q in %q", want, r.calls)
	}
}

func TestAListedTestFileRunsWithItsSuite(t *testing.T) {
	const dir = "cmd/internal/systest/cli"
	c := newCheckout(t)
	c.write(dir+"/p.go", "original\n")
	c.write(dir+"/unlisted_test.go", "func TestUnlisted(t *testing.T) {}\n")
	c.write(dir+"/xds_test.go", "func TestXDS(t *testing.T) {}\n")
	skips := func(r result, test string) bool { return r.count("skip "+test) > 0 }
	if r := c.run(0); skips(r, "TestXDS") {
		t.Error("the test was left out of a run of all suites")
	}

	// The suites take turns, so at most one of two runs selects api.
	for range 2 {
		r := c.run(0)
		if selected := slices.Contains(r.selectedAs(""), "api"); skips(r, "TestXDS") == selected {
			t.Errorf("api is selected: %t; the calls are:\n%s", selected, strings.Join(r.calls, "\n"))
		}
		if skips(r, "TestUnlisted") {
			t.Error("a test of releases was left out")
		}
	}

	c.write(dir+"/xds_test.go", "func TestXDS(t *testing.T) { t.Fail() }\n")
	c.write(dir+"/FAULT", "test-long")
	r := c.run(1)
	if skips(r, "TestXDS") || !slices.Contains(r.suites(failure), "api") {
		t.Errorf("the changed test did not fail its suite:\n%s", r.output)
	}
}
