//go:build linux

package rehearsals

import (
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// phpShop fails after it has sent status 200: always on /old, and on /board if a method is gone.
const phpShop = `<?php
%s
class Plugin { function %s($key) {} }
function board($key) { (new Plugin)->render($key); }
function old($key) { throw new DomainException("no $key\nfor $key"); }
echo str_repeat('<p>The board', 500);
flush();
match (strtok($_SERVER['REQUEST_URI'], '?')) {
    '/board' => board(getenv('KEY')),
    '/old' => old(getenv('KEY')),
    default => null,
};
`

func TestNewUncaughtErrorWarns(t *testing.T) {
	const secret = "planted-secret"
	s := newSandbox(t, "php", "python3")
	notifications := s.NewMailbox()
	host := s.StartMTLSHost("web")
	s.Export("DONA_PLUGIN_DIR=cluster/plugins")
	s.Sh("mkdir v1 v2 v3")
	s.Write("v1/index.php", fmt.Sprintf(phpShop, "", "render"))
	s.Write("v2/index.php", fmt.Sprintf(phpShop, "\n\n", "draw"))
	s.Write("errors.py", s.BlocksUnder(shell.ChecksPage, "Use the evidence in a check", "python")[0])
	const settings = "{service: web, rollout: {auto: true, steps: [{percent: 50, approve: true}, 100], step: 2s, evidence_wait: 1s%s}}"
	s.Sh("dona plugin install --exec errors errors.py; echo '%s' | dona apply -f -", fmt.Sprintf(settings, ""))
	run := func(variant, directory string) *shell.Process {
		const php = "php -d display_errors=0 -d log_errors=1 -d zend.exception_ignore_args=0 -S 127.0.0.1:{port}"
		return s.Background(variant, "env KEY=%s dona run web --identity id-web --variant %s --inspect -- %s -t %s", secret, variant, php, directory)
	}
	run("v1", "v1")
	s.Sh("dona rollout watch web --variant v1")
	front := s.Address()
	proxy := s.Background("proxy", "dona proxy --identity id-web --service web --listen %s", front)
	go func() {
		for backoff.Sleep(s.Context(), 50*time.Millisecond) == nil {
			systest.Get("http://" + front + "/board")
			systest.Get("http://" + front + "/old")
		}
	}()

	v2 := run("v2", "v2")
	const warning = "v2 prints a new uncaught error: Error at index.php:6 in board; count: "
	notifications.Await(&notifications.Accepted, warning)
	s.UntilPrinted("dona rollout approve web", "dona rollout status web")
	s.MustPrint(0, warning, "dona rollout approve web && dona rollout watch web --variant v2")
	s.MustPrint(0, "index.php:6 in board", "dona rollout report web --markdown | grep -A2 'New uncaught error'")
	v2.WaitForOutput("Uncaught DomainException: no " + secret)
	status := s.Sh("dona status web")
	accept := regexp.MustCompile(`dona rollout accept .*`).FindString(status)
	if accept == "" || strings.Contains(status, "DomainException") {
		t.Fatalf("want a warning about the new error only:\n%s", status)
	}
	s.Sh("%s", accept)
	systest.Until(s, "the warning to clear", func() bool { return len(s.WebStatus().GetRollout().GetWarnings()) == 0 })

	s.Write("v3/index.php", strings.ReplaceAll(fmt.Sprintf(phpShop, "", "draw"), "board(", "cart("))
	s.Sh("echo '%s' | dona apply -f -", fmt.Sprintf(settings, ", analysis: [{name: errors, provider: exec}]"))
	run("v3", "v3")
	s.MustPrint(1, "errors: exit code 2: Error at index.php:4 in cart", "dona rollout watch web --variant v3")

	written := host.Output() + proxy.Output() + s.Sh("dona rollout report web --json; dona status web --json; grep -ra 'in board' cluster")
	for body := range notifications.Accepted.Range {
		written += body.(string)
	}
	if strings.Contains(written, secret) || s.Sh("grep -rla %s cluster || true", secret) != "" {
		t.Error("the message of an error has left its process")
	}
}

func TestOwnCheckRunsAgainstBothVersions(t *testing.T) {
	s := newSandbox(t, "curl", "jq")
	s.StartMTLSHost("web")
	s.Export("DONA_PLUGIN_DIR=cluster/plugins")
	s.Write("api.sh", s.BlocksUnder(shell.ChecksPage, "Use the evidence in a check", "bash")[0])
	s.Sh("dona plugin install --exec api api.sh")
	for i, price := range []string{"1.35", "0", "0", "2"} {
		s.RegisterWeb(fmt.Sprint("v", i+1), systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) {
			fmt.Fprintf(w, `{"items":[{"price":%s}]}`, price)
		}))
	}
	const start = "dona rollout start web --no-traffic --steps 100 --step 1s --supersede --provider api=exec --when api=before-traffic "
	s.ExpectFailure(start+"--stable v1 --canary v2 --watch", "the check fails only on the new version")
	s.Sh("dona rollout lift web v2; dona rollout weights web v2=100; %s", start+"--stable v2 --canary v3")
	s.UntilPrinted("the check fails on both versions", "dona rollout status web || true")
	s.MustPrint(0, "PROMOTED", start+"--stable v2 --canary v4 --watch")
}
