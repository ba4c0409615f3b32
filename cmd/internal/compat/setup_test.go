//go:build compat

package compat

import (
	"context"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"testing"

	"github.com/dodona-project/dodona/internal/systest"
)

// TestUpgradeAfterSetup upgrades a website that a released dona setup has configured. The steps are
// in testdata/setup/upgrade.sh.
func TestUpgradeAfterSetup(t *testing.T) { eachReleaseIf(t, since040, testUpgradeAfterSetup) }

func testUpgradeAfterSetup(t *testing.T, released version) {
	for _, tool := range []string{"curl", "ip", "mount", "openssl", "pebble", "unshare"} {
		systest.Tool(t, tool)
	}
	isolate := []string{"--map-root-user", "--net", "--pid", "--mount-proc", "--kill-child"}
	if exec.Command("unshare", append(isolate, "true")...).Run() != nil {
		t.Skip("requires Linux user namespaces")
	}
	var args []string
	for _, path := range []string{"testdata/setup/upgrade.sh", released.dir, released.source, current.dir, current.source} {
		absolute, err := filepath.Abs(path)
		must(t, err)
		args = append(args, absolute)
	}
	args = append(args, strconv.FormatBool(since050(released)))
	ctx, cancel := context.WithTimeout(t.Context(), 5*patience)
	defer cancel()
	s := systest.New(t, "")
	cmd := exec.CommandContext(ctx, "unshare", slices.Concat(isolate, args)...)
	cmd.Dir, cmd.Env = s.Path(), s.Env
	if out, err := cmd.CombinedOutput(); err != nil {
		t.Errorf("%v:\n%s", err, out)
	}
}
