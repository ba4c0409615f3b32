//go:build compat

package compat

import (
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const startRollout = "rollout start checkout --canary v2 --stable v1 "

// TestMixedVersions runs the SDK, CLI, verifier and gateway of one version
// against the host of the other.
func TestMixedVersions(t *testing.T) {
	t.Parallel()
	for name, v := range map[string]struct{ clients, host version }{
		"released clients": {released, current},
		"released host":    {current, released},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newDeployment(t, "embedded")
			d.cli = v.clients
			d.startHost(v.host)
			d.configureService()
			a := d.startApp(v.clients, "cache", stable, canary, excluded)

			d.dona(startRollout + "--steps 25,100 --step 1h --analysis-file analysis.json")
			if got := a.awaitSplit(25); got.Swiss != canary {
				t.Errorf("the flag routes to %s, want %s", got.Swiss, canary)
			}
			a.awaitPlugins()

			// Promotion and rollback both depend on the outcomes that the SDK reports.
			d.dona(startRollout + "--steps 50,100 --step 1s --supersede")
			a.awaitRollout(donav1.RolloutStatus_STATE_PROMOTED)
			a.awaitSplit(100)
			a.failing = "v1"
			d.dona("rollout start checkout --canary v1 --stable v2 --steps 50,100 --step 1h")
			a.awaitRollout(donav1.RolloutStatus_STATE_ROLLED_BACK)
			a.awaitSplit(100)

			d.configurePool()
			d.checkGateway(d.startGateway(v.clients))
			d.dona("svid renew --identity checkout")
			d.dona("store check")
			d.attest("report")
		})
	}
}
