//go:build linux

package canary

import (
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestCommandsPrintARolloutsWarningOnce(t *testing.T) {
	s := newSandbox(t, "curl", "jq")
	s.StartMTLSHost("web")
	page := systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("<html></html>")) // the client may have left
	})
	s.RegisterWeb("v1", page)
	s.Sh("dona policy set web --hold-new-variants")
	s.RegisterWeb("v2", systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte("<html>new</html>"))
	}))
	front := s.Address()
	s.Background("proxy", "dona proxy --identity id-web --service web --sticky=false --listen %s", front)
	s.Write("web.yaml", "{service: web, variant: v2, rollout: {steps: [50, 100], step: 1h, evidence_wait: 1m}}")
	apply := s.Background("apply", "dona apply -f web.yaml --wait")

	const warning = "sets no sticky cookie"
	browse := "curl -s -H 'Accept: text/html' -H 'Sec-Fetch-Dest: document' -H 'Sec-Fetch-Mode: navigate' http://" + front
	s.UntilPrinted(warning, browse+" || true; dona rollout status web || true")
	apply.WaitForOutput(warning)
	for _, command := range []string{
		"dona status web",
		"dona rollout status web",
		"dona rollout status web --json | jq 'del(.typed_warnings)'", // which has the same texts with their kinds
	} {
		if out := s.Sh("%s", command); strings.Count(out, warning) != 1 {
			t.Errorf("%s must warn once, but prints:\n%s", command, out)
		}
	}
	s.Sh("dona rollout promote web --all")
	apply.ExpectExit(0)
}
