//go:build unix

package scaffold

import (
	"bytes"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/simrelease"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/plugins/plugintest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// author runs a plugin author's commands, with the built programs and without a checkout.
type author struct {
	*testing.T
	system *systest.System
	lang   string
}

// forEachLanguage runs a subtest for each language. Nothing here is parallel, because the
// conformance suite starts many interpreters concurrently, and each has little time.
func forEachLanguage(t *testing.T, languages []string, test func(*author)) {
	if testing.Short() {
		t.Skip("long test")
	}
	tools := map[string][]string{Python: {"flake8", "mypy"}, Node: {"node", "npm"}}
	for _, lang := range languages {
		t.Run(lang, func(t *testing.T) {
			for _, tool := range append(tools[lang], "make") {
				systest.Tool(t, tool)
			}
			if lang == Python && !pythonHasLibraries() {
				t.Skip("missing tool: python3-grpcio")
			}
			programs := systest.Programs(t)
			system := systest.New(t, programs)
			system.Env = append(system.Env, "PATH="+programs+":"+os.Getenv("PATH"), "TEST_FLAGS=--quick", "MAKEFLAGS=", "npm_config_prefer_offline=true")
			test(&author{t, system, lang})
		})
	}
}

func pythonHasLibraries() bool {
	const imports = "import grpc, google.protobuf, cryptography"
	return exec.Command("/usr/bin/python3", "-c", imports).Run() == nil || exec.Command("python3", "-c", imports).Run() == nil
}

// try runs a shell command without a time limit, because a build can be slow.
func (a *author) try(command string) (string, error) {
	cmd := exec.CommandContext(a.Context(), "sh", "-ec", command)
	cmd.Dir, cmd.Env = a.system.Path(), a.system.Env
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// succeeds requires that the command exits with 0, and that its output matches the pattern.
func (a *author) succeeds(command, pattern string) {
	a.Helper()
	if out, err := a.try(command); err != nil || !regexp.MustCompile(pattern).MatchString(out) {
		a.Fatalf("%s: %v; want success and %q:\n%s", command, err, pattern, out)
	}
}

func (a *author) fails(command, pattern string) {
	a.Helper()
	if out, err := a.try(command); err == nil || !regexp.MustCompile(pattern).MatchString(out) {
		a.Fatalf("%s: %v; want a failure and %q:\n%s", command, err, pattern, out)
	}
}

func (a *author) read(name string) []byte {
	a.Helper()
	content, err := os.ReadFile(a.system.Path(name))
	systest.Must(a, err)
	return content
}

// create makes the plugin "mine", and installs its build tools.
func (a *author) create(kind string) {
	a.Helper()
	a.succeeds("dona plugin new "+kind+" mine --lang "+a.lang, "mine/"+MainFiles[a.lang])
	if a.lang == Node {
		if out, err := a.try("make -C mine node_modules/.package-lock.json"); err != nil {
			a.Skipf("missing tool: npm (npm install failed: %v: %.300s)", err, out)
		}
	}
}

// checkTypes runs the type checker, which must also notice a misspelled field.
func (a *author) checkTypes(field string) {
	a.Helper()
	command := map[string]string{Python: "make -C mine lint", Node: "make -C mine"}[a.lang]
	name := "mine/" + MainFiles[a.lang]
	source := string(a.read(name))
	a.system.Write(name, strings.ReplaceAll(source, field, field+"x"))
	a.fails(command, `error.*`+strings.Trim(field, ".")+"x")
	a.system.Write(name, source)
	a.succeeds(command, "")
}

func TestAnalysisRollsBackARelease(t *testing.T) {
	forEachLanguage(t, []string{Python, Node}, func(a *author) {
		a.create("analysis")
		a.succeeds("make -C mine test", "analysis/mine 0.1.0: 14 passed, 0 failed")
		built := a.read("mine/bin/mine")
		a.rollBack()

		a.succeeds("make -C mine -n test", "--rollouts rollouts.json --max 0.05")
		a.fails("make -C mine test LIMITS='--max 2'", "FAIL  past-rollouts.*\n.*v2 ended as ROLLED_BACK, but the plugin returns PASS")
		simrelease.Check(a.T, plugintest.Command(a.system.Path("mine/bin/mine")))
		a.checkTypes(".errors")
		if !bytes.Equal(built, a.read("mine/bin/mine")) {
			a.Error("the same sources produced another file, which could not be installed under the same version")
		}
		if !bytes.Contains(built, []byte("dona-plugin-v1")) {
			a.Error("a host cannot recognize the file by its cookie")
		}
	})
}

// TestManualsAnalyses puts the manual's functions in place of the generated ones.
func TestManualsAnalyses(t *testing.T) {
	forEachLanguage(t, []string{Go, Python, Node}, func(a *author) {
		a.create("analysis")
		name := "mine/" + MainFiles[a.lang]
		replace := func(pattern, text string) {
			generated := regexp.MustCompile(pattern)
			if !generated.Match(a.read(name)) {
				a.Fatalf("%s has no %s", name, pattern)
			}
			a.system.Write(name, generated.ReplaceAllLiteralString(string(a.read(name)), text))
		}
		const call = "dona plugin call mine/bin/mine --timeout 1m --max 20 "
		switch a.lang {
		case Go:
			replace(`"math"`, "")
			replace(`(?s)func main.*`, `func main() { plugin.Serve(plugin.AnalysisOf("mine", "0.1.0", check{})) }`+"\n"+manualExample(a, "Go"))
			a.succeeds("make -C mine CGO_ENABLED= GOFLAGS=-mod=readonly", "")
			a.succeeds(call+`--requests 100 --errors 16 --config '{"min_requests": 100}'`, `value +16\n`)
			a.fails(call+`--requests 99 --config '{"min_requests": 100}'`, "MISSING")
			a.fails(call+`--config '{"min_requests": 0}'`, "/min_requests")
		case Python:
			shop := systest.Serve(a, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(`{"price": 19}`)) })
			replace(`import math`, "import json\nimport urllib.request")
			replace(`(?s)def evaluate.*has_value=True\)\n`, manualExample(a, "Python"))
			a.succeeds("make -C mine", "")
			a.succeeds(call+"--address "+shop, `value +19\n`)
			a.fails(call, "the canary has no instance")
		case Node:
			replace(`(?s)async function evaluate.*\n}\n`, manualExample(a, "Node.js"))
			a.succeeds("make -C mine", "")
			a.succeeds(call+"--requests 100 --errors 16", `value +0.08\n`)
			a.fails(call, "MISSING")
		}
	})
}

func TestGoAnalysisRollsBackARelease(t *testing.T) {
	forEachLanguage(t, []string{Go}, func(a *author) {
		a.create("analysis")
		a.succeeds("grep replace mine/go.mod", "=> ./third_party/dodona")
		// The default build flags reuse the compiled dependencies.
		a.succeeds("make -C mine test CGO_ENABLED= GOFLAGS=-mod=readonly", "ok .*example.com/mine")
		a.rollBack()
		a.succeeds("go -C mine test -v -vet=off -run TestPastRollouts", "--- PASS")
	})
}

// rollBack gives a development host only the built file, and requires that the plugin rolls back
// a failing canary. It saves that rollout for the plugin's tests.
func (a *author) rollBack() {
	host := a.system.NewHost("host")
	plugins := a.system.Path("plugins")
	systest.Must(a, os.Mkdir(plugins, 0o755))
	host.Flags = append(host.Flags, "--plugin-dir", plugins)
	host.Serve()
	a.succeeds("dona plugin install mine/bin/mine --plugin-dir plugins", "")
	conn := host.Dial()
	systest.Until(a, "the host to find the plugin", func() bool { return workload.Plugin(a.T, conn, "analysis", "mine") != nil })

	canary := workload.StartCanary(a.T, host, &donav1.StartRolloutRequest{
		Steps: []uint32{50, 100}, StepSeconds: 3600, MaxErrorPercent: 100, MinRequests: 1,
		Analysis: []*donav1.AnalysisQuery{{Name: "latency", Provider: "mine", MaxValue: 0.05}},
	})
	systest.Until(a, "the healthy canary to pass", func() bool {
		return workload.Analysis(canary.Status()).GetVerdict() == donav1.Verdict_VERDICT_PASS
	})
	canary.Failing.Store(true)
	status := canary.Await(donav1.RolloutStatus_STATE_ROLLED_BACK)
	if result := workload.Analysis(status); result.GetVerdict() != donav1.Verdict_VERDICT_BREACH {
		a.Errorf("the plugin returned %v, and the reason is: %s", result, status.GetRollout().GetReason())
	}
	a.succeeds("dona rollout list web --save mine/rollouts.json --timeout 1m --host "+host.GRPC, "ROLLED_BACK")
}

func TestProbes(t *testing.T) {
	forEachLanguage(t, []string{Python, Node}, func(a *author) {
		healthy := systest.Serve(a, func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/ready" {
				w.WriteHeader(http.StatusServiceUnavailable)
			}
		})
		silent, err := net.Listen("tcp", "127.0.0.1:0")
		systest.Must(a, err)
		defer func() { _ = silent.Close() }()
		const call = "dona plugin call mine/bin/mine --timeout 1m --address "

		a.create("probe")
		a.succeeds("make -C mine test", "probe/mine 0.1.0: 14 passed, 0 failed")
		a.succeeds(call+healthy, "result +SUCCESS")
		a.fails(call+a.system.Address(), "result +FAILURE\nclass +REFUSED")
		a.fails(call+"no-port", "no endpoint with a host and port")

		// The manual's probe waits for a response, logs, and has a configuration.
		a.system.Write("mine/"+MainFiles[a.lang], manualExample(a, "Example: an HTTP probe"))
		a.checkTypes(".config")
		a.succeeds("make -C mine test", "14 passed, 0 failed")
		a.succeeds(call+healthy+` --config '{"path":"/ready"}'`, `(?s)/ready returned 200.*result +SUCCESS`)
		a.fails(call+healthy, "result +FAILURE\nclass +TARGET_STATUS")
		a.fails(call+healthy+` --config '{"pth":"/"}'`, "/pth.*unknown field")
		a.fails(call+a.system.Address(), "result +FAILURE\nclass +REFUSED")
		a.fails(strings.Replace(call, "1m", "1s", 1)+silent.Addr().String(), "result +FAILURE\nclass +TIMEOUT")
	})
}

// manualExample returns the last block in the author's language under a heading.
func manualExample(a *author, heading string) string {
	page, err := os.ReadFile(filepath.Join(checkout, "docs/plugins/write.md"))
	systest.Must(a, err)
	fence := map[string]string{Go: "go", Python: "python", Node: "ts"}[a.lang]
	_, section, _ := strings.Cut(string(page), "\n## "+heading+"\n")
	section, _, _ = strings.Cut(section, "\n## ")
	_, code, found := strings.CutLast(section, "```"+fence+"\n")
	if !found {
		a.Fatalf("the manual has no example in %s under %q", a.lang, heading)
	}
	code, _, _ = strings.Cut(code, "```")
	return code
}

func TestMissingToolsAreNamed(t *testing.T) {
	forEachLanguage(t, []string{Python, Node}, func(a *author) {
		a.succeeds("dona plugin new analysis mine --lang "+a.lang, "")
		const withoutPath = `make=$(command -v make); PATH=/nonexistent; "$make" -C mine `
		if a.lang == Node {
			a.fails(withoutPath, "Node.js or npm is not installed; on Debian, run: apt-get install nodejs npm")
			return
		}
		a.fails(withoutPath+"PYTHON=python3", "python3 is not installed; on Debian, run: apt-get install python3 python3-grpcio")
		a.fails("make -C mine test DONA=no-such-program", "make test requires dona")
		a.fails("python3 -S mine/bin/mine --describe", "lacks libraries .*: apt-get install python3-grpcio python3-protobuf python3-cryptography")
		a.system.Write("mine/main.py", "def (\n")
		a.fails("make -C mine", `(?s)"main.py", line 1.*SyntaxError`)
	})
}
