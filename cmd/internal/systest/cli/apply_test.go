//go:build linux

package cli

import (
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/cmd/internal/systest"
)

func TestDeclarativeGuide(t *testing.T) {
	s := newSandbox(t)
	example := s.codeBlock("docs/declarative.md", "yaml")
	s.sh("mkdir -p config/team config/.git; echo broken >config/.git/ignored.yaml")
	s.Write("config/team/web.yaml", strings.NewReplacer("checkout", "web", "\nvariant: v2", "\nvariant: v1").Replace(example))
	backend := systest.Serve(t, http.NotFound) + " --region eu-west"
	s.startMTLSHost("web")
	s.register("v1", backend)

	s.mustPrint(5, "+ gate: sequential", "dona diff -f config")
	s.mustPrint(0, "web: applied", "dona apply -f config --wait --reason commit-1a2b3c")
	s.mustPrint(0, "web: unchanged", "dona diff -f config --prune")
	s.mustPrint(0, "commit-1a2b3c", "dona attest fetch web --evidence --out report; cat report/*.json")
	entries := s.status().AuditSequence
	s.mustPrint(0, "web: unchanged", "dona export web | tee web.yaml | dona apply -f - --prune")
	s.mustPrint(5, "- percent: 10%\n    + percent: 25%\n      variant: v2\n    impact: moves 15% of users", "sed s/10%/25%/ web.yaml | dona diff -f -")
	s.mustPrint(5, `"excluded_endpoints":["v1"]`, "sed s/eu-west/us/ web.yaml | dona diff -f - --json")
	s.mustPrint(3, "stdin:3:1: variety: is not a setting", "sed s/^variant/variety/ web.yaml | dona apply -f -")
	s.mustPrint(3, "stdin:1:11: is not valid YAML: invalid UTF-8", `printf 'service: w\xe9b\n' | dona apply -f -`)
	s.mustPrint(3, "is at revision", "sed s/10%/25%/ web.yaml | dona apply -f - --expected-revision web=0")
	s.sh("umask 077; dona token create ci --role deployer --service web >token")
	const ci = "dona --api-token-file token --ca-file id-web/bundle.pem --host $DONA_HTTP_LISTEN apply --wait -f "
	s.mustPrint(1, "admin role", "sed s/eu-west/us/ web.yaml | "+ci+"-")
	if got := s.status().AuditSequence; got != entries {
		t.Errorf("the audit log grew from %d to %d entries", entries, got)
	}

	for exit, c := range []struct{ variant, action, state string }{{"v2", "promote --all", "PROMOTED"}, {"v3", "rollback", "ROLLED_BACK"}} {
		s.register(c.variant, backend)
		s.sh("sed -i 's/^variant:.*/variant: %s/' web.yaml", c.variant)
		waiting := s.start("apply-"+c.variant, "%s", ci+"web.yaml")
		waiting.WaitForOutput("PROGRESSING")
		s.sh("dona rollout %s web", c.action)
		waiting.expectExit(exit)
		waiting.WaitForOutput(c.state)
	}
	s.mustPrint(1, "was rolled back and is not restarted", ci+"web.yaml")

	v4 := s.register("v4", backend)
	s.sh("sed 's/^variant:.*/variant: v4/' web.yaml | dona apply -f -; sed -i 's/^variant:.*/variant: v2/' web.yaml")
	s.mustPrint(5, "aborts the rollout of v4", "dona diff -f web.yaml")
	s.mustPrint(3, "apply with --supersede", ci+"web.yaml")
	s.mustPrint(0, "ABORTED", ci+"web.yaml --supersede && dona status web")

	// Without a stable endpoint, the abort is deferred and must not pass for done.
	s.sh("sed -i 's/^variant:.*/variant: v4/' web.yaml; dona rollout weights web v4=100")
	s.register("v5", backend)
	s.sh("sed 's/^variant:.*/variant: v5/' web.yaml | dona apply -f -")
	s.untilPrinted("PROGRESSING", "dona status web")
	v4.signal(syscall.SIGTERM)
	v4.Wait()
	for range 2 {
		s.mustPrint(1, "only when it can serve", ci+"web.yaml --supersede")
	}
}
