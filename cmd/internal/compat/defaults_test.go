//go:build compat

package compat

import (
	"fmt"
	"net/http"
	"testing"

	"github.com/dodona-project/dodona/internal/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TestReleasedClientsWithCurrentDefaults lets the current host create a service with its own
// defaults. The only evidence for its rollouts comes from released callers.
func TestReleasedClientsWithCurrentDefaults(t *testing.T) {
	eachRelease(t, testReleasedClientsWithCurrentDefaults)
}

func testReleasedClientsWithCurrentDefaults(t *testing.T, released version) {
	d := newDeployment(t, released, "embedded")
	d.startHost(current)
	d.enroll("--service checkout", "checkout")
	runner := released
	if before030(released) { // has no dona run
		runner = current
	}
	run := func(variant string, status int) *systest.Process {
		return d.start(runner.program("dona"), "run", "checkout", "--identity", d.Path("checkout"), "--variant", variant, "--id", variant+"-eu",
			"--health", "/up", "--", current.program("site"), "-variant", variant, "-status", fmt.Sprint(status))
	}
	first := run("v1", http.StatusOK)
	d.awaitEndpoints("checkout", 1)
	sdk := d.startApp(released, "cache")
	sdk.awaitSplit(0)
	if since040(released) { // earlier releases do not know the gate in this file
		d.Write("export.yaml", query(d, &donav1.ExportReply{}, "export checkout").GetContent())
		d.dona("validate -f export.yaml")
		d.dona("diff --prune -f export.yaml") // fails if anything would change
	}

	callers := []func(){func() { sdk.route() }}
	var proxy string
	if released.name != "0.1.0" { // has no dona proxy
		proxy = d.Address()
		d.start(released.program("dona"), "proxy", "--identity", d.Path("checkout"), "--service", "checkout", "--listen", proxy)
		awaitVariant(t, proxy, "v1")
		callers = append(callers, func() { sendRequests(t, proxy, 100) })
	}

	// Each kind of caller alone gets a failing version rolled back.
	for i, call := range callers {
		sdk.failing = fmt.Sprint("broken", i)
		broken := run(sdk.failing, http.StatusInternalServerError)
		d.awaitVerdict(sdk.failing, donav1.RolloutStatus_STATE_ROLLED_BACK, call)
		if code := awaitExit(t, broken, call); code != exitRolledBack {
			t.Errorf("dona run of the failing version exited %d, want %d", code, exitRolledBack)
		}
		sdk.awaitSplit(0)
	}

	// The default steps take minutes. This file keeps the service's other settings.
	_, err := d.Run(current.program("dona"), "--timeout=1m", "apply", "-f",
		d.Write("short.yaml", "{service: checkout, rollout: {auto: true, steps: [50, 100], step: 1s, standby: 1s}}"))
	must(t, err)
	run("v2", http.StatusOK)
	d.awaitVerdict("v2", donav1.RolloutStatus_STATE_PROMOTED, callers...)
	sdk.awaitSplit(100)
	if proxy != "" {
		awaitVariant(t, proxy, "v2")
	}
	if code := awaitExit(t, first, callers...); code != 0 {
		t.Errorf("dona run of the replaced version exited %d, want 0", code)
	}
}

// exitRolledBack is the exit code of dona run after a rollback.
const exitRolledBack = 6

// awaitVerdict repeats the calls until the rollout of a variant of checkout is in the given state.
func (d *deployment) awaitVerdict(variant string, want donav1.RolloutStatus_State, calls ...func()) {
	d.t.Helper()
	systest.Within(d.t, 2*patience, func() error {
		for _, call := range calls {
			call()
		}
		if rollout := d.status().GetRollout(); rollout.GetCanaryVariant() != variant || rollout.GetState() != want {
			return fmt.Errorf("rollout is %v, want %s to be %v", rollout, variant, want)
		}
		return nil
	})
}

// awaitExit repeats the calls until an instance exits, and returns its exit code. The host stops
// an instance only after it has seen the other version serve.
func awaitExit(t *testing.T, instance *systest.Process, calls ...func()) int {
	t.Helper()
	systest.UntilWithin(t, 2*patience, instance.Name+" exits", func() bool {
		for _, call := range calls {
			call()
		}
		exited, _ := instance.Exited()
		return exited
	})
	return instance.Wait()
}

// sendRequests sends requests without a cookie, and accepts any status.
func sendRequests(t *testing.T, proxy string, n int) {
	t.Helper()
	for range n {
		_, err := browse(proxy, "navigate", nil)
		must(t, err)
	}
}
