package main

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/doctable"
)

func TestInvalidOptions(t *testing.T) {
	for _, name := range []string{"DONA_HOST", "DONA_BOOTSTRAP", "DONA_CA_FILE"} {
		t.Setenv(name, "")
	}
	for line, want := range map[string]string{
		"":                        "--bind is required",
		"--bind checkout":         "NAMESPACE/SERVICE",
		"--bind */checkout":       "NAMESPACE/SERVICE",
		"--host localhost":        "--host",
		"--name a/b":              "--name",
		"--variant-label a=b":     "label key",
		"--token-file token":      "requires --ca-file",
		"ungate":                  "requires --bind",
		"purge checkout":          "unknown command",
		"purge --bind shop/order": "all services",
	} {
		if _, err := parseOptions(strings.Fields(line)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v, want %q", line, err, want)
		}
	}
}

func TestReferenceTables(t *testing.T) {
	o, err := parseOptions([]string{"--help"})
	if err != nil {
		t.Fatal(err)
	}
	doctable.Check(t, doctable.Configuration, "## dona-kube", doctable.OfHelp(o.usage))
}
