package plugintest

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/plugins"
)

// The suite and a host's --describe both quote the error that the real runtime prints.
func TestStartupErrorsAreQuoted(t *testing.T) {
	for name, c := range map[string]struct{ interpreter, source, message, context string }{
		"throw":     {"node", `throw new Error("no licence\nsee the manual")`, "Error: no licence see the manual", " (at plugin:2)"},
		"module":    {"node", `require("left-out")`, "Error: Cannot find module 'left-out' Require stack: - ", " (at plugin:2)"},
		"syntax":    {"node", `const = 1`, "SyntaxError: Unexpected token '='", " (at plugin:2)"},
		"string":    {"node", `throw "no licence"`, "no licence", " (at plugin:2)"},
		"rejection": {"node", `Promise.reject(new TypeError("fetch failed", {cause: new Error("refused")}))`, "TypeError: fetch failed caused by Error: refused", " (at plugin:2)"},
		"caught":    {"node", `console.error(new RangeError("port")); process.exit(1)`, "RangeError: port", " (at plugin:2)"},
		"minified":  {"node", strings.Repeat("0;", 20_000) + `throw new Error("deep")`, "Error: deep", " (at plugin:2)"},
		"fields":    {"node", `throw Object.assign(new Error("big"), Array(300).fill("x".repeat(90)))`, "Error: big", " (at plugin:2)"},
		"escape":    {"node", `throw new Error("a\x1b[2Jb")`, "[2Jb", " (at plugin:2)"},
		"raise":     {"python3", `raise ValueError("no licence\nsee the manual")`, "ValueError: no licence see the manual", " (at plugin:2)"},
		"library":   {"python3", `import json; json.loads("")`, "json.decoder.JSONDecodeError: Expecting value", " (at plugin:2)"},
		"invalid":   {"python3", `def f(:`, "SyntaxError: ", " (at plugin:2)"},
		"chained":   {"python3", "try: {}['a']\nexcept KeyError: raise OSError('second')", "OSError: second", " (at plugin:3)"},
		"lines":     {"sh", "echo first >&2; echo second >&2; exit 1", "second", " (after: first)"},
	} {
		t.Run(name, func(t *testing.T) {
			if _, err := exec.LookPath(c.interpreter); err != nil {
				t.Skip("missing tool: " + c.interpreter)
			}
			if testing.Short() && name != "throw" {
				t.Skip("long test")
			}
			path := filepath.Join(t.TempDir(), "plugin")
			if err := os.WriteFile(path, []byte("#!/usr/bin/env "+c.interpreter+"\n"+c.source+"\n"), 0o755); err != nil {
				t.Fatal(err)
			}
			result := perform(t.Context(), Command(path), checkNamed(t, "start"))
			_, quoted, _ := strings.Cut(result.Problem, "; last output: ")
			outcome, err := plugins.RunAlone(t.Context(), plugins.File{Path: path}, 1<<10)
			if err != nil {
				t.Fatal(err)
			}
			for _, text := range []string{quoted, outcome.LastLine} {
				clean := len(text) < 450 && !strings.ContainsAny(text+result.output, "\x1b\r") && !strings.Contains(text, "Node.js v")
				if !clean || !strings.Contains(text, c.message) || !strings.HasSuffix(text, c.context) {
					t.Errorf("got %q, want %q and %q", text, c.message, c.context)
				}
			}
		})
	}
}

func TestStartupOutputIsShownWithoutSecrets(t *testing.T) {
	target := Command("/bin/sh", "-c", `echo "cannot log in" >&2; printf '%0295d%s\n' 0 "$TOKEN" >&2; exit 1`).With(Env("TOKEN", "hunter2-hunter2"))
	report, err := Test(t.Context(), target)
	if err != nil {
		t.Fatal(err)
	}
	_, log, err := Call(t.Context(), target, nil, nil)
	for _, text := range []string{strings.Join(report.Lines(), "\n"), strings.Join(log, "\n") + "\n" + err.Error()} {
		if !strings.Contains(text, "cannot log in\n") || strings.Contains(text, "hu") {
			t.Errorf("got:\n%s", text)
		}
	}
}
