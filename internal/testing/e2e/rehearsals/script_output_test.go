//go:build linux

package rehearsals

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
)

// httpsOnlySite redirects all requests that did not come through https://shop.test. Only v1 has a cart.
const httpsOnlySite = `import http.server, os, sys

class Site(http.server.BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        forwarded = (self.headers["Host"], self.headers["X-Forwarded-Proto"]) == ("shop.test", "https")
        status = 500 if self.path == "/cart" and sys.argv[1] != "v1" else 200
        self.send_response(status if forwarded else 301)
        self.send_header("Location", "https://shop.test" + self.path)
        self.end_headers()

http.server.ThreadingHTTPServer(("127.0.0.1", int(os.environ["PORT"])), Site).serve_forever()
`

func TestFailedScriptShowsItsOutputOnAnHTTPSSite(t *testing.T) {
	s := newSandbox(t, "python3", "curl")
	s.StartMTLSHost("web")
	s.Export("DONA_PLUGIN_DIR=cluster/plugins")
	s.Write("app.py", httpsOnlySite)
	run := func(variant string) *shell.Process {
		return s.Background(variant, "dona run web --identity id-web --variant %[1]s --health / --drain-timeout 1s "+
			"--rehearse --rehearse-url https://shop.test -- python3 app.py %[1]s", variant)
	}
	run("v1").WaitForOutput("gets only a redirect to HTTPS")
	s.Sh("dona rollout watch web --variant v1; dona export web >unchecked.yaml")
	s.Write("smoke.sh", "#!/bin/sh\nseq 50000\n[ $DONA_CHECK_CANARY != v3 ] || exit 99\n"+s.CodeBlock("docs/releases/checks.md", "bash"))
	s.Write("web.yaml", s.Read("unchecked.yaml")+"  analysis: [{name: smoke, provider: exec, when: before-traffic}]\n")
	s.Sh("dona plugin install --exec smoke smoke.sh; dona apply -f web.yaml")

	run("v2")
	const end = "  | 50000\n  | [stderr]\n  | curl: (22) The requested URL returned error: 500"
	s.MustPrint(1, end, "dona rollout watch web --variant v2")
	s.MustPrint(1, end, "dona rollout watch web")
	s.MustPrint(0, end, "dona rollout report web --markdown")
	if out := s.Sh("dona rollout watch web --json 2>&1 || dona rollout report web --json 2>&1"); strings.Contains(out, "| 50000") {
		t.Errorf("the JSON has the output:\n%s", out)
	}
	_, onStable, _ := strings.Cut(s.Sh("dona rollout report web"), "also fails this check, run: ")
	s.MustPrint(0, "check     smoke, for web v1\nverdict   PASS", onStable)

	run("v3") // its result causes no transition, so the audit log lacks it
	watch := s.Background("watch", "dona rollout watch web --variant v3")
	watch.WaitForOutput(`add "|| exit 2"`)
	watch.WaitForOutput("  | 50000")

	s.MustPrint(0, "kept without --prune: rollout.analysis", "dona apply -f unchecked.yaml")
}
