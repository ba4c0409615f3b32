// Package plugins_test runs the conformance suite on the example plugins, in their intended
// configurations.
package plugins_test

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"testing"
	"time"

	"github.com/dodona-project/dodona/plugins/plugintest"
)

// build compiles an example with the default flags. plugintest.Build disables cgo,
// which would recompile the dependencies.
func build(t *testing.T, name string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if out, err := exec.Command("go", "-C", name, "build", "-ldflags=-s -w", "-o", path).CombinedOutput(); err != nil {
		t.Fatalf("build %s: %v\n%s", name, err, out)
	}
	return path
}

// Every Go example is at most 80 lines and keeps the promises of a plugin.
func TestGoExamples(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	for name, options := range map[string][]plugintest.Option{
		"local-first": {plugintest.Config(`{"region":"eu","full":0.4}`)},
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
		if out, err := exec.Command(name, "-c", "import sys, grpc, google.protobuf, cryptography, psycopg2; print(sys.executable, end='')").Output(); err == nil {
			python = string(out)
		}
	}
	if python == "" {
		t.Skip("missing tool: python3-psycopg2")
	}
	dir := t.TempDir()
	if err := os.CopyFS(dir, os.DirFS("order-value")); err != nil {
		t.Fatal(err)
	}
	generate := exec.Command("sh", "-c", `protoc -I. --python_out="$0" */v1/*.proto`, dir)
	generate.Dir = "../../proto"
	if out, err := generate.CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	return filepath.Join(dir, "order-value"), filepath.Dir(python)
}
