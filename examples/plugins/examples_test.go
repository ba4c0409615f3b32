// Package plugins_test runs the conformance suite on the example plugins, in their intended
// configurations.
package plugins_test

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/dodona-project/dodona/plugins/plugintest"
)

// samples writes a file of latencies of two variants, from the next hour, so that
// they are of any step.
func samples(t *testing.T) string {
	t.Helper()
	var text bytes.Buffer
	for i := range 500 {
		_, _ = fmt.Fprintf(&text, "%d,v2,0.%03d\n%d,v1,0.1\n", time.Now().Add(time.Hour).Unix(), i, time.Now().Unix())
	}
	name := filepath.Join(t.TempDir(), "latencies.csv")
	if err := os.WriteFile(name, text.Bytes(), 0o644); err != nil {
		t.Fatal(err)
	}
	return name
}

// build compiles an example with the default flags. plugintest.Build disables cgo,
// which would recompile the dependencies.
func build(t *testing.T, name string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if out, err := exec.Command("go", "build", "-ldflags=-s -w", "-o", path, "./"+name).CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", name, err, out)
	}
	return path
}

// Every Go example is at most 80 lines and keeps the promises of a plugin.
func TestGoExamples(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	quantile := `{"source":%q,"quantile":0.99,"min_samples":20}`
	for name, options := range map[string][]plugintest.Option{
		"latency-quantile": {plugintest.Config(fmt.Sprintf(quantile, samples(t))), plugintest.NoData(fmt.Sprintf(quantile, "/nonexistent.csv"))},
		"dns-answers":      {plugintest.Config(`{"expect":["127.0.0.1"]}`)},
		"local-first":      {plugintest.Config(`{"region":"eu","full":0.4}`)},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			text, err := os.ReadFile(filepath.Join(name, "main.go"))
			if n := bytes.Count(text, []byte("\n")); err != nil || n >= 80 {
				t.Errorf("it has %d lines: fewer than 80 are an example: %v", n, err)
			}
			plugintest.Run(t, plugintest.Command(build(t, name)).With(options...).With(calls...))
		})
	}
}

const nodeProbe = "node-http"

// TestNodeExample: a plugin without the SDK, in another language, keeps the same
// promises.
func TestNodeExample(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	for _, name := range []string{"node", "npm"} {
		if _, err := exec.LookPath(name); err != nil {
			t.Skip("missing tool: " + name)
		}
	}
	if _, err := os.Stat(filepath.Join(nodeProbe, "node_modules/@grpc/grpc-js")); err != nil {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
		defer cancel()
		out, err := exec.CommandContext(ctx, "npm", "install", "--no-fund", "--no-audit", "--no-package-lock", "--loglevel=error", "--prefix", nodeProbe).CombinedOutput()
		if err != nil {
			t.Skipf("missing tool: npm (npm install failed: %v: %.200s)", err, out)
		}
	}
	t.Parallel()
	plugintest.Run(t, plugintest.Command(filepath.Join(nodeProbe, "main.js")).With(plugintest.Config(`{"path":"/health"}`)).With(calls...))
}

// pythonExample copies the Python example and generates its protocol modules. It returns
// the plugin and a PATH whose python3 has the packages that it needs.
func pythonExample(t *testing.T) (plugin, path string) {
	t.Helper()
	if testing.Short() {
		t.Skip("long test")
	}
	if _, err := exec.LookPath("protoc"); err != nil {
		t.Skip("missing tool: protoc")
	}
	var python string
	for _, name := range []string{"python3", "/usr/bin/python3"} {
		if out, err := exec.Command(name, "-c", "import sys, grpc, google.protobuf, cryptography; print(sys.executable, end='')").Output(); err == nil {
			python = string(out)
		}
	}
	if python == "" {
		t.Skip("missing tool: python3-grpcio")
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("python-errors")); err != nil {
		t.Fatal(err)
	}
	generate := exec.Command("protoc", "-I.", "--python_out="+dir,
		"plugin/v1/analysis.proto", "plugin/v1/lifecycle.proto", "dona/v1/control.proto", "dona/v1/plan.proto")
	generate.Dir = "../../proto"
	if out, err := generate.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return filepath.Join(dir, "python-errors"), filepath.Dir(python)
}

// It is not parallel, because Python must start within the 2 s that --describe gets.
func TestPythonExample(t *testing.T) {
	plugin, path := pythonExample(t)
	plugintest.Run(t, plugintest.Command(plugin).With(
		plugintest.Env("PATH", path), plugintest.Config(`{"min_requests":5}`)).With(calls...))
}
