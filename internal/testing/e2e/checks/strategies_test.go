//go:build linux

package checks

import (
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestAStrategyThatExcludesTheCanaryCausesNoOutage(t *testing.T) {
	s := newSandbox(t)
	plugin := systest.Build(t, "internal/testing/e2e/checks/testdata/one-region")
	s.StartMTLSHost("web")
	s.Export("DONA_PLUGIN_DIR=cluster/plugins")
	s.Sh("dona plugin install --lock %s", plugin)
	s.UntilPrinted("one-region", "dona plugin list")
	s.Sh("dona policy set web --strategy one-region --hold-new-variants")
	register := func(variant, region string) {
		address := systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) {
			_, _ = w.Write([]byte(variant)) // the client may have left
		})
		s.Background(variant, "dona register web --identity id-web --variant %s --region %s --address %s", variant, region, address).
			WaitForOutput("endpoint registered")
	}
	register("v1", "eu")
	register("v2", "us")
	systest.Until(s, "a plan for both", func() bool { return len(s.WebStatus().GetConfig().GetPlan().GetWeights()) == 1 })
	front := s.Address()
	s.Background("proxy", "dona proxy --identity id-web --service web --listen %s", front).WaitForOutput("listening")
	awaitVariant := func(want string) {
		t.Helper()
		served := 0
		systest.Until(s, "30 responses from "+want, func() bool {
			status, body := systest.Get("http://" + front)
			if status != http.StatusOK {
				t.Fatalf("a request failed: %d %s", status, body)
			}
			if body == want {
				served++
			}
			return served == 30
		})
	}

	const cause = "strategy one-region gives no traffic to any endpoint of v2"
	s.Sh("dona rollout start web --stable v1 --canary v2 --gate threshold --reshuffle=false --steps 25,100 --step 1s --min-requests 1")
	s.UntilPrinted(cause, "dona rollout status web")
	s.ExpectFailure("dona rollout promote web --all", cause)
	awaitVariant("v1")

	// Weights are the operator's decision, and v1 at 0% may not serve.
	s.Sh("dona rollout abort web; dona rollout weights web v2=100 v1=0")
	awaitVariant("v2")
	s.UntilPrinted("warning: "+cause, "dona status web")
	s.UntilPrinted("service web: "+cause, "dona store info")
}

func TestAnUnusableStrategyIsRejected(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost()
	const (
		set  = "dona policy set web --strategy consistent-hash --strategy-config "
		file = "service: web\npolicy:\n  strategy: {plugin: consistent-hash, config: {source: SOURCE, name: X-Room}}\n"
	)
	s.ExpectFailure(set+`'{"source":"header","name":"X-Room"}'`, "--attribute-header")
	s.Write("header.yaml", strings.Replace(file, "SOURCE", "header", 1))
	for _, command := range []string{"diff", "apply --dry-run", "apply"} {
		s.ExpectFailure("dona "+command+" -f header.yaml", "a plan that a service cannot use")
	}

	s.Write("attribute.yaml", strings.Replace(file, "SOURCE", "attribute", 1))
	s.Sh("dona apply -f attribute.yaml")
	if out := s.Sh("dona apply -f attribute.yaml 2>&1"); strings.Contains(out, "cannot use") {
		t.Errorf("a usable strategy gets a warning:\n%s", out)
	}
}
