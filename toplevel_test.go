package dodona

import (
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// TestTopLevel keeps this directory small. internal/testing/repocheck checks the rest of the repository.
func TestTopLevel(t *testing.T) {
	names, err := exec.Command("git", "ls-tree", "--name-only", "HEAD").Output()
	if err != nil {
		t.Skip("missing tool: git")
	}
	allowed := []string{
		"builtin", "cmd", "docs", "examples", "host", "internal", "plugins", "proto", "sdk",
		"CHANGELOG.md", "LICENSE", "Makefile", "PLUGINS.md", "README.md", "buf.gen.yaml", "buf.yaml", "embed.go", "go.mod", "go.sum", "toplevel_test.go",
	}
	for name := range strings.FieldsSeq(string(names)) {
		if !strings.HasPrefix(name, ".") && !slices.Contains(allowed, name) {
			t.Errorf("%s: the top level may contain only %s", name, strings.Join(allowed, ", "))
		}
	}
}
