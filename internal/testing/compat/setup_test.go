//go:build compat

package compat

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// TestUpgradeAfterSetup upgrades a website that a released dona setup has configured.
func TestUpgradeAfterSetup(t *testing.T) {
	t.Parallel()
	for _, tool := range []string{"openssl", "pebble"} {
		systest.Tool(t, tool)
	}
	runOnMachine(t, "upgrade.sh", []version{released, current})
}

// testSavedMachine continues with the versions that a released dona ship has installed.
func testSavedMachine(t *testing.T, r release) {
	archive := savedArchive(t, r, "machine", func(t *testing.T, archive string) {
		runOnMachine(t, "ship-save.sh", []version{released, current}, archive)
	})
	hasWorker := strconv.FormatBool(r.since("0.8.0"))
	runOnMachine(t, "ship-continue.sh", []version{current}, archive, hasWorker)
}

// testSavedWithdrawal checks that a version which a released dona ship has withdrawn does not read as rejected.
func testSavedWithdrawal(t *testing.T, r release) {
	archive := savedArchive(t, r, "withdrawal", func(t *testing.T, archive string) {
		runOnMachine(t, "withdrawal-save.sh", []version{released, current}, archive)
	})
	runOnMachine(t, "withdrawal-continue.sh", []version{current}, archive)
}

// runOnMachine runs a script of testdata/setup in private namespaces, where it can install the
// versions. See machine.sh.
func runOnMachine(t *testing.T, script string, versions []version, arguments ...string) {
	for _, tool := range []string{"curl", "ip", "mount", "unshare"} {
		systest.Tool(t, tool)
	}
	isolate := []string{"--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"}
	if exec.Command("unshare", append(isolate, "true")...).Run() != nil {
		t.Skip("requires Linux user namespaces")
	}
	absolute := func(path string) string {
		path, err := filepath.Abs(path)
		must(t, err)
		return path
	}
	args := append([]string{absolute("testdata/setup/" + script)}, arguments...)
	for _, v := range versions {
		name := "released"
		if v == current {
			name = "current"
		}
		args = append(args, name, absolute(v.dir), absolute(v.source))
	}
	ctx, cancel := context.WithTimeout(t.Context(), 5*patience)
	defer cancel()
	s := systest.New(t, "")
	cmd := exec.CommandContext(ctx, "unshare", slices.Concat(isolate, args)...)
	cmd.Dir, cmd.Env = s.Path(), s.Env
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Fatalf("%s: %v:\n%s", script, err, out)
	}
}
