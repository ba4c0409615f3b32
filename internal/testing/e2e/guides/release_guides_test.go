//go:build linux

package guides

import (
	"fmt"
	"net/http"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// guideSite is the service web with visitors and short steps, for the commands that the pages
// name without showing them. v1 serves, and v2 lacks the page /cart.
type guideSite struct {
	*sandbox
	instances map[string]*shell.Process
}

func newGuideSite(t *testing.T) *guideSite {
	s := newSandbox(t, "python3", "curl")
	s.StartMTLSHost("web")
	g := &guideSite{s, map[string]*shell.Process{}}
	s.Sh("mkdir v1 v2; echo cart >v1/cart")
	g.run("v1")
	s.Sh("dona rollout watch web --variant v1")
	s.Sh("echo '{service: web, rollout: {auto: true, steps: [50, 100], step: 1s}}' | dona apply -f -")
	front := s.Address()
	s.Background("proxy", "dona proxy --identity id-web --service web --listen %s", front)
	s.Background("visitors", `sh -c 'while sleep 0.1; do curl -s "http://%s/cart?[1-10]"; done' >/dev/null`, front)
	return g
}

func (g *guideSite) run(variant string) {
	p := g.Background(variant, "dona run web --identity id-web --variant %[1]s --health / --drain-timeout 1s -- python3 -m http.server -b 127.0.0.1 -d %[1]s {port}", variant)
	p.WaitForOutput("endpoint registered")
	g.instances[variant] = p
}

func (g *guideSite) releaseAgain(variant string) {
	g.MustPrint(0, "the quarantine of "+variant+" is lifted", "dona rollout lift web "+variant)
	g.run(variant)
	g.MustPrint(0, "PROMOTED", "dona rollout watch web --variant "+variant)
}

func TestGuidesAcceptADifference(t *testing.T) {
	g := newGuideSite(t)
	g.run("v2")
	g.MustPrint(1, "returned 404", "dona rollout watch web --variant v2")
	g.instances["v2"].ExpectExit(6)
	g.MustPrint(0, "ROLLED_BACK", "dona rollout list web")
	g.MustPrint(0, "Difference: not-found", "dona rollout report web --variant v2")
	g.MustPrint(0, "the quarantine is lifted", "dona rollout accept web --variant v2")
	g.run("v2")
	g.MustPrint(0, "PROMOTED", "dona rollout watch web --variant v2")
}

func TestGuidesAddAQuery(t *testing.T) {
	g := newGuideSite(t)
	prometheus := systest.Serve(g, func(w http.ResponseWriter, r *http.Request) {
		value := "0"
		if strings.Contains(r.FormValue("query"), "orders") {
			value = "3"
		}
		fmt.Fprintf(w, `{"status":"success","data":{"resultType":"scalar","result":[0,%q]}}`, value)
	})
	queries := append(g.BlocksUnder(shell.ChecksPage, "Add a Prometheus query", "yaml"), g.BlocksUnder(shell.ChecksPage, "Keep checking after the promotion", "yaml")...)
	g.Write("web.yaml", g.Sh("dona export web")+"  analysis:\n"+strings.ReplaceAll(strings.Join(queries, ""), "127.0.0.1:9090", prometheus))
	if out := g.Sh("dona apply -f web.yaml --dry-run"); strings.Count(out, "verdict   PASS") != len(queries) {
		t.Errorf("want %d checks that pass:\n%s", len(queries), out)
	}

	g.Sh("cp v1/cart v2")
	g.run("v2")
	g.MustPrint(0, "PROMOTED", "dona rollout watch web --variant v2")
	g.MustPrint(0, "new rollbacks", "dona rollout replay web -f web.yaml")

	g.instances["v1"].SignalGroup(syscall.SIGTERM)
	g.instances["v1"].ExpectExit(0)
	g.MustPrint(0, "v1", "dona __complete --timeout 1m rollout rollback web --to ''")
}

func TestGuidesTryAnAbortedVersionAgain(t *testing.T) {
	g := newGuideSite(t)
	g.Sh("cp v1/cart v2; dona export web >quick.yaml")
	g.Sh("echo '{service: web, rollout: {auto: true, steps: [50, 100], step: 1h}}' | dona apply -f -")
	g.run("v2")
	g.AwaitOutput("dona rollout status web", "v1 -> v2")
	g.MustPrint(1, "not quarantined", "dona rollout lift web v2")
	g.Sh("dona rollout abort web")
	g.instances["v2"].WaitForOutput("was aborted; to release it again, first run: dona rollout lift web v2")
	g.instances["v2"].ExpectExit(6)

	g.Sh("dona apply -f quick.yaml")
	g.releaseAgain("v2")
	g.MustPrint(0, "first run: dona rollout rollback web --to v1", "dona rollout watch web --variant v1")
	g.Sh("dona store check")
}

func TestWatchReportsAServingVariantWithoutEndpoints(t *testing.T) {
	g := newGuideSite(t)
	g.MustPrint(0, "it has traffic", "dona rollout watch web --variant v1")
	g.instances["v1"].SignalGroup(syscall.SIGTERM)
	g.instances["v1"].ExpectExit(0)
	g.MustPrint(0, "no eligible endpoint", "dona rollout watch web --variant v1")
}

// The second page continues the first, which has the default steps.
func TestFirstReleaseGuides(t *testing.T) {
	s := newSandbox(t, "python3", "curl", "script", "stty")
	s.RunOnTerminal("first.md and how-it-decides.md", s.Page("docs/releases/first.md")+s.Page("docs/releases/how-it-decides.md"))
}

func TestFailedReleaseGuide(t *testing.T) {
	s := newSandbox(t, "python3", "curl", "script", "stty")
	s.RunOnTerminal("failures.md", s.Page("docs/releases/failures.md"))
}

// The CI job requires a server, and runs in .ci/dist/acceptance.
func TestControlGuide(t *testing.T) {
	const page = "docs/releases/control.md"
	s := newSandbox(t, "python3", "curl", "script", "stty")
	s.RunOnTerminal(page, strings.Replace(s.Page(page), s.Section(page, "Run your tests before each release"), "", 1))
}

func TestRehearsalGuide(t *testing.T) {
	s := newSandbox(t, "python3", "script", "stty")
	s.RunOnTerminal("rehearsal.md", s.Page("docs/releases/rehearsal.md"))
}

func TestChecksGuide(t *testing.T) {
	s := newSandbox(t, "python3", "curl", "script", "stty")
	s.Write("smoke.sh", s.CodeBlock(shell.ChecksPage, "bash")) // the page asks the reader to save it
	s.RunOnTerminal(shell.ChecksPage, s.Page(shell.ChecksPage))
}

func TestOwnTestsGuide(t *testing.T) {
	s := newSandbox(t, "python3", "node", "script", "stty")
	s.RunOnTerminal("tests.md", s.Page("docs/releases/tests.md"))
}

func TestCompareGuide(t *testing.T) {
	s := newSandbox(t, "script", "stty")
	s.RunOnTerminal("compare.md", s.Page("docs/releases/compare.md"))
}
