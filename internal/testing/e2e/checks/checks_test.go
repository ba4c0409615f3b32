//go:build linux

package checks

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// checkBench is two mTLS hosts that trust a signing key, and the service web with traffic.
type checkBench struct {
	*sandbox
	cluster *systest.Cluster
	keys    string // the hosts' setting
}

func TestChecksAreTriedBeforeTheyDecide(t *testing.T) {
	s := newSandbox(t, "curl")
	s.Sh("dona plugin cluster keygen signing.key")
	b := &checkBench{sandbox: s, keys: "plugins: {signing_keys_file: " + s.Path("signing.key.pub") + ", probe: {exec: {env: {PROBE_ALLOW: loopback}}}}\n"}
	b.cluster = s.StartCluster(b.keys+"checks: {interval: 1s}\n", "a", "b")
	s.Export("DONA_HOST="+b.cluster.Hosts[0].GRPC, "DONA_BOOTSTRAP="+b.cluster.Hosts[0].Bootstrap, "DONA_IDENTITY="+b.cluster.Admin, "DONA_PLUGIN_KEY="+s.Path("signing.key"))
	b.releaseFive()
	b.correctAPlugin()
	b.dryRuns()
	b.brokenUpgrades()
	b.upgradesBetweenRollouts()
	b.restore()
}

func (b *checkBench) serve(variant string, status int) {
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { http.Error(w, variant, status) }))
	b.Cleanup(app.Close)
	b.RegisterWeb(variant, app.Listener.Addr().String())
}

const checkedService = "service: web\nrollout: {auto: true, steps: [50, 100], step: 1s, analysis: [%s]}\n"

func (b *checkBench) releaseFive() {
	b.Enroll("web")
	b.serve("v1", http.StatusOK)
	b.Settle("dona apply -f " + b.Write("web.yaml", fmt.Sprintf(checkedService, "")))
	proxy := b.Address()
	b.Background("proxy", "dona proxy --identity id-web --service web --listen %s", proxy)
	var traffic sync.WaitGroup
	b.Cleanup(traffic.Wait)
	traffic.Go(func() {
		for backoff.Sleep(b.Context(), 20*time.Millisecond) == nil {
			systest.Get("http://" + proxy)
		}
	})
	for i, status := range []int{200, 500, 200, 404, 200} {
		variant, code := fmt.Sprint("v", i+2), min(1, status-200)
		b.serve(variant, status)
		b.MustPrint(code, []string{"PROMOTED", "ROLLED_BACK"}[code], "dona rollout watch web --max-wait 3m --variant "+variant)
	}
}

func (b *checkBench) goTool(args ...string) {
	cmd := exec.Command("go", args...)
	cmd.Dir, cmd.Env = b.Path("my-check"), append([]string{"CGO_ENABLED="}, os.Environ()...) // reuses the build cache
	if out, err := cmd.CombinedOutput(); err != nil || strings.Contains(string(out), "SKIP") {
		b.Fatalf("go %s: %v\n%s", args, err, out)
	}
}

func (b *checkBench) correctAPlugin() {
	b.MustPrint(0, "missed rollbacks: none; new rollbacks: none", "dona rollout replay web")
	b.Sh("dona plugin new analysis my-check --module-dir %s", b.Checkout("."))
	b.MustPrint(0, "ROLLED_BACK", "dona rollout list web --save my-check/rollouts.json")
	const replay = "dona rollout replay web --max errors=0.05 --query-timeout errors=1m --provider errors="
	b.goTool("build", "-ldflags=-w", "-o", "bin/my-check")
	b.MustPrint(0, "missed rollbacks: v5; new rollbacks: none", replay+"my-check/bin/my-check")
	b.Write("my-check/main.go", strings.Replace(b.Read("my-check/main.go"), "w := req.GetCanary()", `w := req.GetCanary()
	for _, s := range req.GetComparison().GetAll().GetCanary().GetSymptoms() {
		if s.Symptom == "not-found" {
			w.Errors += s.Requests
		}
	}`, 1))
	b.goTool("build", "-ldflags=-w", "-o", "bin/my-check")
	b.goTool("test", "-v", "-vet=off", "-run", "TestPastRollouts")
	b.Settle("dona plugin cluster install my-check/bin/my-check")
	b.MustPrint(0, "missed rollbacks: none; new rollbacks: none", replay+"my-check --host "+b.cluster.Hosts[1].GRPC)
}

func (b *checkBench) dryRuns() {
	b.Write("smoke.sh", b.CodeBlock("docs/plugins/analyses.md", "bash")+"echo >>"+b.Path("calls")+"\n")
	b.Settle("dona plugin cluster install --exec smoke smoke.sh")
	b.Write("web.yaml", fmt.Sprintf(checkedService, "{name: errors, provider: my-check, max: 0.05, timeout: 1m}, {name: smoke, provider: exec, timeout: 1m}"))
	b.MustPrint(0, "add --run smoke", "dona apply -f web.yaml --dry-run")
	b.MustPrint(0, "tests running endpoints", "dona rollout replay web -f web.yaml --run smoke")
	if b.Read("calls") != "" || strings.Contains(b.Sh("dona export web"), "smoke") {
		b.Error("the script ran, or the file was applied")
	}
	b.MustPrint(0, "the cart works", "dona apply -f web.yaml --dry-run --run smoke")
	b.MustPrint(3, "bad.yaml:2:", "dona apply --dry-run -f "+b.Write("bad.yaml", "service: web\nrolout: {}\n"))
	b.MustPrint(2, "not one of the checks", "dona apply -f web.yaml --dry-run --run smok")

	wrongPath := httptest.NewServer(http.NotFoundHandler())
	defer wrongPath.Close()
	start := "dona rollout start web --canary v7 --stable v6 --query 'e=x{v=\"{{canary}}\"}[{{elapsed}}]' --max e=1 --prometheus " + wrongPath.URL
	b.MustPrint(1, `x{v="v7"}[`, start+" --dry-run")
	deployer := fmt.Sprintf("DONA_HOST=%s DONA_CA_FILE=$DONA_IDENTITY/bundle.pem DONA_API_TOKEN=%s ", b.cluster.Hosts[0].HTTP,
		strings.TrimSpace(b.Sh("dona token create ci --role deployer --service web 2>/dev/null")))
	b.MustPrint(1, "a deployer may query only", deployer+start+" --dry-run")
	b.MustPrint(0, "PASS", deployer+"dona apply -f web.yaml --dry-run")
	b.Write("v7.yaml", fmt.Sprintf(checkedService+"variant: v7\n", "{name: e, query: x, max: 1, prometheus_url: '"+wrongPath.URL+"'}"))
	b.AwaitOutput("dona apply --retry -f v7.yaml; dona rollout abort web", "will hold the rollout while its backend fails: unreachable: the server returned 404")
	b.MustPrint(0, "check e has no delay", start)
	// A preflight that times out gives no warning.
	b.UntilPrinted("check e will hold the rollout while its backend fails", "dona rollout abort web; "+start)
	b.Settle("dona rollout abort web")
}

func (b *checkBench) brokenUpgrades() {
	install := func(name, script string) string {
		return "dona plugin cluster install --exec " + name + " " + b.Write("next.sh", "#!/bin/sh\n"+script+"\n")
	}
	b.Settle("dona apply -f web.yaml")
	b.MustPrint(1, "it fails every target", install("smoke", "exit 2"))
	b.MustPrint(1, "returns an error", install("smoke", "no-such-program"))
	b.MustPrint(0, "forced, although", install("smoke", "exit 2")+" --force")
	b.MustPrint(0, "the running version fails, and the new one passes", "dona plugin cluster rollback smoke")

	b.Settle(install("up", "echo >>"+b.Path("probed")))
	b.Write("probe.yaml", b.BlocksUnder(shell.ChecksPage, "Dry run", "yaml")[0])
	b.MustPrint(0, "add --run probe", "dona apply -f probe.yaml --dry-run")
	b.MustPrint(0, "check     probe, for web v6\nverdict   PASS", "dona apply -f probe.yaml --dry-run --run probe")
	b.Write("cart.yaml", "service: web\npolicy: {probe: {plugin: http, config: {allow: [loopback]}}}\n")
	b.MustPrint(1, "check     probe, for web v3\nverdict   BREACH", "dona apply -f cart.yaml --dry-run --run probe")
	if strings.Contains(b.Sh("dona export web"), "probe") {
		b.Error("the dry run selected the probe")
	}
	b.Sh(": >probed")
	b.Settle(`dona policy set web --probe exec --probe-config '{"command":"up"}'`)
	systest.Until(b, "health checks", func() bool { return len(b.Read("probed")) > 6 })
	b.MustPrint(1, "it fails every target", install("up", "exit 2"))
	b.MustPrint(1, "returns an error", install("up", "kill -SEGV $$"))
}

// upgradesBetweenRollouts has versions of the plugin that read only the comparison.
func (b *checkBench) upgradesBetweenRollouts() {
	source := b.Read("my-check/main.go")
	build := func(version, statement string) {
		const start = "w := req.GetCanary()"
		guard := "if req.GetComparison().GetAll().GetCanary().GetRequests() == 0 {\nreturn nil, nil\n}\n"
		b.Write("my-check/main.go", strings.NewReplacer("0.1.0", version, start, guard+statement+"\n"+start).Replace(source))
		b.goTool("build", "-ldflags=-w", "-o", "bin/my-check")
	}
	const install = "dona plugin cluster install my-check/bin/my-check"
	build("0.2.0", "")
	b.Settle(install)
	b.MustPrint(0, "with recorded traffic from step 1 of the rollout of v6", "dona apply -f web.yaml --dry-run")
	build("0.3.0", "_ = req.GetComparison().GetRoutes()[100]")
	b.MustPrint(1, "returns an error", install)
	b.MustPrint(1, "ERROR", "dona rollout replay web --max errors=0.05 --query-timeout errors=1m --provider errors=my-check/bin/my-check")
	build("0.4.0", "req.Canary.Errors = req.Canary.Requests")
	b.MustPrint(1, "it fails every target", install)
}

// restore replaces every host with a new one that has only Redis and the backup.
func (b *checkBench) restore() {
	b.Sh("dona store backup --archive-only archive && dona store check --file archive")
	for _, h := range b.cluster.Hosts {
		h.Kill()
	}
	h := b.cluster.AddHost("c", b.keys)
	b.Export("DONA_HOST=" + h.GRPC)
	b.AwaitOutput("dona store check", "lacks the files of cluster plugin my-check")
	h.StopWith(syscall.SIGTERM)
	b.Sh("dona store restore archive --redis-restored --data-dir %s", h.DataDir)
	h.Launch()
	b.AwaitOutput("dona rollout replay web --max errors=0.05 --provider errors=my-check", "BREACH")
	b.MustPrint(0, "released the store", "dona store release")
}
