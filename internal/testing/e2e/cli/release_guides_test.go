//go:build linux

package cli

import (
	"io"
	"net/http"
	"regexp"
	"strings"
	"syscall"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

var guideBlock = regexp.MustCompile("(?ms)^```(sh|yaml)\n(.*?)^```")

// guideSite is the service web as the release guides assume it, with short steps and without
// systemd. v1 serves, and v2 lacks the page /cart.
type guideSite struct {
	*sandbox
	instances map[string]*process
	localize  *strings.Replacer
}

func newGuideSite(t *testing.T) *guideSite {
	s := newSandbox(t, "python3", "curl")
	s.startMTLSHost("web")
	prometheus := systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, `{"status":"success","data":{"resultType":"scalar","result":[0,"0.4"]}}`)
	})
	g := &guideSite{s, map[string]*process{}, strings.NewReplacer("\\\n", "", "127.0.0.1:9090", prometheus,
		"runuser -u dona-host -- ", "", "/var/lib/dona/", "cluster/", "/etc/dona/", "")}
	s.sh("mkdir v1 v2; echo cart >v1/cart")
	g.run("v1")
	s.sh("dona rollout watch web --variant v1")
	s.sh("echo '{service: web, rollout: {auto: true, steps: [50, 100], step: 1s}}' | dona apply -f -")
	front := s.Address()
	s.start("proxy", "dona proxy --identity id-web --service web --listen %s", front)
	s.start("visitors", `sh -c 'while sleep 0.1; do curl -s "http://%s/cart?[1-10]"; done' >/dev/null`, front)
	return g
}

func (g *guideSite) run(variant string) {
	p := g.start(variant, "dona run web --identity id-web --variant %[1]s --health / --drain-timeout 1s -- python3 -m http.server -b 127.0.0.1 -d %[1]s {port}", variant)
	p.WaitForOutput("endpoint registered")
	g.instances[variant] = p
}

// follow runs the commands of a guide's sections, and appends their YAML to web.yaml.
func (g *guideSite) follow(guide string, headings ...string) {
	for _, heading := range headings {
		text := g.localize.Replace(g.section("docs/guides/"+guide, heading))
		for _, block := range guideBlock.FindAllStringSubmatch(text, -1) {
			if block[1] == "yaml" {
				g.Write("web.yaml", g.read("web.yaml")+block[2])
				continue
			}
			for line := range strings.Lines(block[2]) {
				g.execute(strings.TrimSpace(line))
			}
		}
	}
}

func (g *guideSite) execute(line string) {
	if variant, ok := strings.CutPrefix(line, "systemctl enable --now web@"); ok {
		g.run(variant)
		return
	}
	_, want, _ := strings.Cut(line, "# prints ")
	code := 0
	if text, fails := strings.CutSuffix(want, " and exits 1"); fails {
		want, code = text, 1
	}
	g.mustPrint(code, want, line)
}

func TestGuidesAcceptADifference(t *testing.T) {
	g := newGuideSite(t)
	g.run("v2")
	g.mustPrint(1, "returned 404", "dona rollout watch web --variant v2")
	g.instances["v2"].expectExit(6)
	g.follow("reasons.md", "Read the report")
	g.follow("accept.md", "Accept a deliberate difference")
}

func TestGuidesAddACheck(t *testing.T) {
	g := newGuideSite(t)
	g.sh("dona export web >unchecked.yaml")
	g.Write("smoke.sh", g.codeBlock("docs/releases/checks.md", "bash"))
	g.follow("canary-checks.md", "Export the service's settings", "Add a smoke test", "Add a Prometheus query", "Try the checks", "Turn the checks on")
	g.instances["v2"].expectExit(6)

	g.sh("cp v1/cart v2; dona apply -f unchecked.yaml") // the query's delay would lengthen each step
	g.follow("accept.md", "Release a rejected version unchanged")
	g.follow("canary-checks.md", "Adjust a check")

	g.instances["v1"].signal(syscall.SIGTERM)
	g.instances["v1"].expectExit(0)
	g.mustPrint(0, "v1", "dona __complete --timeout 1m rollout rollback web --to ''")
}

func TestGuidesTryAnAbortedVersionAgain(t *testing.T) {
	g := newGuideSite(t)
	g.sh("cp v1/cart v2; dona export web >quick.yaml")
	g.sh("echo '{service: web, rollout: {auto: true, steps: [50, 100], step: 1h}}' | dona apply -f -")
	g.run("v2")
	g.awaitOutput("dona rollout status web", "v1 -> v2")
	g.mustPrint(1, "not quarantined", "dona rollout lift web v2")
	g.sh("dona rollout abort web")
	g.instances["v2"].WaitForOutput("was aborted; to release it again, first run: dona rollout lift web v2")
	g.instances["v2"].expectExit(6)

	g.sh("dona apply -f quick.yaml")
	g.follow("accept.md", "Release a rejected version unchanged")
	g.mustPrint(0, "first run: dona rollout rollback web --to v1", "dona rollout watch web --variant v1")
	g.sh("dona store check")
}

func TestWatchReportsAServingVariantWithoutEndpoints(t *testing.T) {
	g := newGuideSite(t)
	g.mustPrint(0, "it has traffic", "dona rollout watch web --variant v1")
	g.instances["v1"].signal(syscall.SIGTERM)
	g.instances["v1"].expectExit(0)
	g.mustPrint(0, "no eligible endpoint", "dona rollout watch web --variant v1")
}

// TestFirstReleaseGuides follows the first two pages with the default steps. The README shows the
// same verdict, and adds its flag and its plugin to the same host.
func TestFirstReleaseGuides(t *testing.T) {
	s := newSandbox(t, "python3", "curl", "make", "script", "stty")
	if s.command("/usr/bin/python3 -c 'import grpc, google.protobuf, cryptography'").Run() != nil {
		t.Skip("missing tool: python3-grpcio")
	}
	const goodVersion = "\n## Release a good version\n"
	start, rest, found := strings.Cut(s.page("docs/releases/first.md"), goodVersion)
	if !found {
		t.Fatalf("release.md has no heading %q", goodVersion)
	}
	readme := s.section("README.md", "Releases") + s.section("README.md", "Flags") + s.section("README.md", "Plugins")
	s.RunOnTerminal("release.md, README.md and how-it-decides.md", start+readme+rest+s.page("docs/releases/how-it-decides.md"))
}

func TestFailedReleaseGuide(t *testing.T) {
	s := newSandbox(t, "python3", "curl", "script", "stty")
	s.RunOnTerminal("rollback.md", s.page("docs/releases/failures.md"))
}
