//go:build compat

package compat

import (
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// trustSigningKey turns on cluster plugins. Call it before the host starts.
func (d *deployment) trustSigningKey() {
	d.dona("plugin cluster keygen signing.key")
	d.configureHost(fmt.Sprintf("plugins.signing_keys_file: %q", d.Path("signing.key.pub")))
}

// storeClusterPlugin installs two versions of a signed command. The returned function
// checks that the pinned one runs, and that a rollback finds the previous one.
func (d *deployment) storeClusterPlugin() (check func()) {
	for _, name := range []string{"previous", "pinned"} {
		d.dona("plugin cluster install --key signing.key --exec smoke", d.Write("smoke.sh", "#!/bin/sh\necho "+name+" version\n"))
	}
	d.enroll("--service gated", "gated")
	d.serve("gated", "v1", "gated")
	d.serve("gated", "v2", "gated")
	d.Write("smoke.json", `[{"name": "smoke", "provider": "exec", "no_max_value": true}]`)
	expectOutput := func(want string) {
		d.awaitEndpoints("gated", 2)
		d.retry("rollout start gated --canary v2 --stable v1 --steps 10,100 --step 1h --supersede --analysis-file smoke.json")
		systest.Within(d.t, patience, func() error {
			rollout := query(d, &donav1.StatusReply{}, "status gated").GetRollout()
			if !slices.ContainsFunc(rollout.GetAnalysis(), func(r *donav1.AnalysisResult) bool { return strings.Contains(r.GetDetail(), want) }) {
				return fmt.Errorf("no check printed %q: %v", want, rollout)
			}
			return nil
		})
	}

	return func() {
		expectOutput("pinned version")
		d.dona("plugin cluster rollback smoke")
		expectOutput("previous version")
	}
}
