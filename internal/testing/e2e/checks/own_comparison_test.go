//go:build linux

package checks

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// serveThreeVersions sends requests to a service whose v1 is healthy. For half of them, v2
// returns 500 and v3 returns 404.
func (s *sandbox) serveThreeVersions() {
	register := func(variant string, cartStatus int) {
		s.RegisterWeb(variant, systest.Serve(s, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path == "/cart" {
				w.WriteHeader(cartStatus)
			}
			_, _ = w.Write([]byte(variant)) // the client may have left
		}))
	}
	register("v1", http.StatusOK)
	s.Sh("dona policy set web --hold-new-variants")
	register("v2", http.StatusInternalServerError)
	register("v3", http.StatusNotFound)
	front := s.Address()
	s.Background("proxy", "dona proxy --identity id-web --service web --listen %s", front)
	go func() {
		for backoff.Sleep(s.Context(), 10*time.Millisecond) == nil {
			systest.Get("http://" + front)
			systest.Get("http://" + front + "/cart")
		}
	}()
}

func (s *sandbox) expectVerifiedPromotion() {
	s.Helper()
	rollout := s.WebStatus().GetRollout()
	if rollout.GetState() != donav1.RolloutStatus_STATE_PROMOTED || strings.Contains(rollout.GetReason(), "unverified") {
		s.Errorf("the rollout is %s: %s", rollout.GetState(), rollout.GetReason())
	}
}

// The script and the rollout settings are those of the manual.
func TestScriptDecidesOnAnAdvisoryComparison(t *testing.T) {
	s := newSandbox(t, "python3")
	s.StartMTLSHost("web")
	s.Export("DONA_PLUGIN_DIR=cluster/plugins")
	s.Write("failures.py", s.BlocksUnder(shell.ChecksPage, "Let your check decide alone", "python")[0])
	s.Sh("dona plugin install --exec failures failures.py")
	s.serveThreeVersions()

	const start = "dona rollout start web --stable v1 --canary v2 --steps 50,100 --step 3s --advisory compare --watch"
	s.ExpectFailure(start, "advisory")
	s.ExpectFailure(start+" --provider failures=exec", "ended ROLLED_BACK: failures: exit code 2")

	// The approval keeps the step open until the built-in plugin has proven the difference.
	_, settings, _ := strings.Cut(s.Page(shell.ChecksPage), "```yaml\nrollout:\n  auto: true\n")
	settings, _, _ = strings.Cut(settings, "```")
	s.Write("web.yaml", "service: web\nvariant: v3\nrollout:\n  steps: [{percent: 50, approve: true}, 100]\n  step: 3s\n"+settings)
	s.Sh("dona apply -f web.yaml; dona export web >exported.yaml; dona diff -f exported.yaml; dona diff -f web.yaml")
	s.UntilPrinted("BREACH", "dona rollout status web | grep 'built-in comparison (advisory)' || true")
	s.UntilPrinted("dona rollout approve web", "dona rollout status web")
	s.Sh("dona rollout approve web; dona rollout watch web")
	s.expectVerifiedPromotion()
}

func TestPluginOverridesTheBuiltInComparison(t *testing.T) {
	s := newSandbox(t)
	plugin := systest.Build(t, "internal/testing/e2e/checks/testdata/dona-compare")
	s.Sh("dona-host init cluster")
	s.Export("DONA_IDENTITY=cluster/admin/operator", "DONA_PLUGIN_DIR=cluster/plugins")
	s.Sh("dona plugin install %s; dona plugin lock dona-compare", plugin)
	s.Sh("echo 'plugins: {analysis: {dona-compare: {override_builtin: true}}}' >>cluster/dona.yaml")
	s.StartHost("--config cluster/dona.yaml")
	s.Enroll("web")
	s.serveThreeVersions()

	const start = "dona rollout start web --stable v1 --steps 50,100 --step 3s --watch --canary "
	s.ExpectFailure(start+"v2", "the override saw failures")
	s.Sh(start + "v3")
	s.expectVerifiedPromotion()
	s.UntilPrinted("your dona-compare plugin reported: ", "dona rollout report web | grep Reason")
}
