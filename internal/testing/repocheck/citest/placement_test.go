//go:build linux

package citest

import (
	"os/exec"
	"path/filepath"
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
	c.write("FAULT", "test-long")
	r := c.run(1)
	c.expect("failed in the clone", r.matches(failedStep), "test-long")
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
