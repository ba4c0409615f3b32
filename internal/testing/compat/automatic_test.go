//go:build compat

package compat

import (
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// storeAutomaticServices creates one service with dona run and one from a file without a
// gate. The returned function checks that their next rollouts start, and use the default gate.
func (d *deployment) storeAutomaticServices() (check func()) {
	services := []string{"created", "applied"}
	run := func(v version, service, variant string) {
		// The instance only has to listen, and a proxy does.
		d.start(v.program("dona"), "run", service, "--identity", d.Path(service), "--variant", variant, "--",
			v.program("dona"), "proxy", "--identity", d.Path(service), "--service", service, "--region", outside, "--listen", "127.0.0.1:{port}")
	}
	export := func(service string) string { return query(d, &donav1.ExportReply{}, "export "+service).GetContent() }
	d.dona("apply -f", d.Write("no-gate.yaml", "{service: applied, rollout: {auto: true, steps: [20, 100], step: 1h}}"))
	for _, service := range services {
		d.enroll("--service "+service, service)
		run(released, service, "v1")
		d.awaitEndpoints(service, 1)
		d.dona("rollout watch --variant v1", service)
		d.Write(service+".yaml", export(service))
	}

	return func() {
		for _, service := range services {
			d.dona("diff --prune -f", service+".yaml") // fails if anything would change
			run(current, service, "v2")
		}
		for _, service := range services {
			systest.Within(d.t, patience, func() error {
				rollout := query(d, &donav1.StatusReply{}, "status "+service).GetRollout()
				hasGate := slices.ContainsFunc(rollout.GetAnalysis(), func(r *donav1.AnalysisResult) bool { return r.GetProvider() == "dona-compare" })
				if rollout.GetCanaryVariant() != "v2" || !hasGate {
					return fmt.Errorf("%s: want a rollout of v2 with the compare gate, got %v", service, rollout)
				}
				return nil
			})
		}
	}
}
