//go:build linux

package api

import (
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestServiceFilesGuide(t *testing.T) {
	const page = "docs/services/files.md"
	s := newSandbox(t, "script", "stty")
	s.Write("checkout.yaml", s.CodeBlock(page, "yaml"))
	s.RunOnTerminal(page, s.Page(page))
}

func TestDeclarativeGuide(t *testing.T) {
	s := newSandbox(t)
	example := s.CodeBlock("docs/services/files.md", "yaml")
	s.Sh("mkdir -p config/team config/.git; echo broken >config/.git/ignored.yaml")
	s.Write("config/team/web.yaml", strings.ReplaceAll(example, "checkout", "web")+"variant: v1\n")
	backend := systest.Serve(t, http.NotFound) + " --region eu-west"
	s.StartMTLSHost("web")
	s.RegisterWeb("v1", backend)

	s.MustPrint(5, "+ max_latency: 300ms", "dona diff -f config")
	s.MustPrint(0, "web: applied", "dona apply -f config --wait --reason commit-1a2b3c")
	s.MustPrint(0, "web: unchanged", "dona diff -f config --prune")
	s.MustPrint(0, "commit-1a2b3c", "dona attest fetch web --evidence --out report; cat report/*.json")
	entries := s.WebStatus().AuditSequence
	s.MustPrint(0, "web: unchanged", "dona export web | tee web.yaml | dona apply -f - --prune")
	s.MustPrint(5, "- percent: 10%\n    + percent: 25%\n      variant: v2\n    impact: moves 15% of users", "sed s/10%/25%/ web.yaml | dona diff -f -")
	s.MustPrint(5, `"excluded_endpoints":["v1"]`, "sed s/eu-west/us/ web.yaml | dona diff -f - --json")
	s.MustPrint(3, "stdin:3:1: variety: is not a setting", "sed s/^variant/variety/ web.yaml | dona apply -f -")
	s.MustPrint(3, "stdin:1:11: is not valid YAML: invalid UTF-8", `printf 'service: w\xe9b\n' | dona apply -f -`)
	s.MustPrint(3, "is at revision", "sed s/10%/25%/ web.yaml | dona apply -f - --expected-revision web=0")
	s.Sh("umask 077; dona token create ci --role deployer --service web >token")
	const ci = "dona --api-token-file token --ca-file id-web/bundle.pem --host $DONA_HTTP_LISTEN apply --wait -f "
	s.MustPrint(1, "admin role", "sed s/eu-west/us/ web.yaml | "+ci+"-")
	if got := s.WebStatus().AuditSequence; got != entries {
		t.Errorf("the audit log grew from %d to %d entries", entries, got)
	}

	for exit, c := range []struct{ variant, action, state string }{{"v2", "promote --all", "PROMOTED"}, {"v3", "rollback", "ROLLED_BACK"}} {
		s.RegisterWeb(c.variant, backend)
		s.Sh("sed -i 's/^variant:.*/variant: %s/' web.yaml", c.variant)
		waiting := s.Background("apply-"+c.variant, "%s", ci+"web.yaml")
		waiting.WaitForOutput("PROGRESSING")
		s.Sh("dona rollout %s web", c.action)
		waiting.ExpectExit(exit)
		waiting.WaitForOutput(c.state)
	}
	s.MustPrint(1, "was rolled back and is not restarted", ci+"web.yaml")

	v4 := s.RegisterWeb("v4", backend)
	s.Sh("sed 's/^variant:.*/variant: v4/' web.yaml | dona apply -f -; sed -i 's/^variant:.*/variant: v2/' web.yaml")
	s.MustPrint(5, "aborts the rollout of v4", "dona diff -f web.yaml")
	s.MustPrint(3, "apply with --supersede", ci+"web.yaml")
	s.MustPrint(0, "ABORTED", ci+"web.yaml --supersede && dona status web")

	// Without a stable endpoint, the abort is deferred and must not pass for done.
	s.Sh("sed -i 's/^variant:.*/variant: v4/' web.yaml; dona rollout weights web v4=100")
	s.RegisterWeb("v5", backend)
	s.Sh("sed 's/^variant:.*/variant: v5/' web.yaml | dona apply -f -")
	s.UntilPrinted("PROGRESSING", "dona status web")
	v4.SignalGroup(syscall.SIGTERM)
	v4.Wait()
	for range 2 {
		s.MustPrint(1, "only when it can serve", ci+"web.yaml --supersede")
	}
}

func TestServiceFileDirectories(t *testing.T) {
	s := newSandbox(t)
	s.Sh(`mkdir -p config/tests shared/team
		echo 'service: a' >config/a.yaml
		echo '# service: retired' >config/retired.yaml
		echo 'kind: Kustomization' | tee config/kustomization.yaml >config/tests/input.yaml
		echo '{service: b, segments: {s: {match: [user in_file ../ids.txt]}}}' >shared/team/b.yml
		echo u1 >shared/ids.txt
		echo 'kind: Other' >outside.yaml
		ln -s ../shared/team config/team; ln -s team config/twice; ln -s a.yaml config/alias.yaml
		ln -s .. config/up; ln -s ../../config shared/team/back; ln -s nowhere config/gone`)
	const exclude = " --exclude '**/kustomization.yaml' --exclude tests/"
	if got := s.Sh("dona validate -f config -f config/a.yaml" + exclude + " 2>warnings"); strings.TrimSpace(got) != "a: valid\nb: valid" {
		t.Errorf("validated:\n%s", got)
	}
	s.MustPrint(0, "skipped config/up: it links to a directory that contains it", "cat warnings")
	s.MustPrint(0, "skipped a broken link: stat config/gone", "cat warnings")
	s.MustPrint(3, "config/tests/input.yaml:1:1: ", "dona validate -f config --exclude 'k*.yaml'")
	s.MustPrint(0, "--exclude typo matches nothing", "dona validate -f config --exclude typo"+exclude)
	s.MustPrint(3, "no service files remain", "dona validate -f config/a.yaml --exclude '*.yaml'")
	s.MustPrint(3, "no file defines a service", "dona validate -f config/retired.yaml")
	s.MustPrint(2, "must be a pattern", "dona validate -f config --exclude '[a'")
	s.MustPrint(2, "quote each pattern", "dona validate -f config --exclude config/*.yaml")

	s.StartHost("--dev")
	s.MustPrint(1, "has no service", "dona export --all")
	s.MustPrint(0, "b: applied", "dona apply -f config"+exclude)
	s.MustPrint(0, "---\nservice: a\n---\nservice: b\nsegments:", "dona export --all")
	s.MustPrint(0, "a: unchanged\nb: unchanged", "dona export --all | dona apply --prune -f -")
	s.MustPrint(2, "mutually exclusive", "dona export a --all")
}

func TestServiceFileEdits(t *testing.T) {
	s := newSandbox(t)
	s.StartHost("--dev")
	s.Sh("dona flag set shop size --type number --default 20; dona export shop | sed s/20/25/ >shop.yaml; dona apply -f shop.yaml")
	s.MustPrint(0, "default: 20\n", "dona flag set shop size --default 20 && dona export shop")
	s.MustPrint(2, "the name 20 reads as a value but stands for 25", "dona flag set shop size --define 20=25")
	s.Sh("dona flag set shop size --define 20=20")

	s.Sh("dona flag set shop size --disabled")
	s.MustPrint(0, "apply with --enable shop/size", "dona apply -f shop.yaml --prune")
	s.MustPrint(0, "default: 20\n    disabled: true", "dona export shop")
	s.MustPrint(5, "impact: enables the flag", "dona diff -f shop.yaml --enable shop/size")
	s.MustPrint(0, "incident over", "dona apply -f shop.yaml --enable shop/size --reason 'incident over' && dona flag history shop size")
	s.Sh("dona export shop | cmp - shop.yaml")
}
