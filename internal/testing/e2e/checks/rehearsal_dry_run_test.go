//go:build linux

package checks

import (
	"net/http"
	"testing"
)

func TestFirstDryRunStartsTheRehearsalPlugin(t *testing.T) {
	b := &checkBench{sandbox: newSandbox(t)}
	b.cluster = b.StartCluster("", "a")
	b.Export("DONA_HOST="+b.cluster.Hosts[0].GRPC, "DONA_BOOTSTRAP="+b.cluster.Hosts[0].Bootstrap, "DONA_IDENTITY="+b.cluster.Admin)
	b.Enroll("web")
	for _, variant := range []string{"v1", "v2"} {
		b.serve(variant, http.StatusOK)
	}
	b.MustPrint(0, "no difference on 1 page", "dona rollout start web --stable v1 --canary v2 --rehearse --dry-run")
}
