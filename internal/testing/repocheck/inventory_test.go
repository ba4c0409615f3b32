package repocheck

import (
	"encoding/json"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/builtin"
)

// TestDependencies compares docs/contributing/dependencies.md with go.mod.
func TestDependencies(t *testing.T) {
	var mod struct {
		Require []struct {
			Path     string
			Indirect bool
		}
		Replace []struct{ Old struct{ Path string } }
	}
	if err := json.Unmarshal([]byte(output(t, "go", "mod", "edit", "-json")), &mod); err != nil {
		t.Fatal(err)
	}
	for _, r := range mod.Replace {
		t.Errorf("go.mod replaces %s, which breaks go install", r.Old.Path)
	}
	doc, err := os.ReadFile("docs/contributing/dependencies.md")
	if err != nil {
		t.Fatal(err)
	}
	listed := map[string]bool{}
	for _, m := range regexp.MustCompile("(?m)^\\| `([^`]+)` \\|").FindAllSubmatch(doc, -1) {
		listed[string(m[1])] = true
	}
	for _, r := range mod.Require {
		if r.Indirect {
			continue
		}
		if !listed[r.Path] {
			t.Errorf("docs/contributing/dependencies.md has no row that explains why %s is used", r.Path)
		}
		delete(listed, r.Path)
	}
	for name := range listed {
		t.Errorf("docs/contributing/dependencies.md lists %s, which go.mod does not require", name)
	}
}

func TestEveryBuiltinHasAPage(t *testing.T) {
	pages := map[string]string{"KIND_ANALYSIS": "analyses.md", "KIND_PROBE": "probes.md", "KIND_STRATEGY": "strategies.md"}
	for _, p := range builtin.All() {
		page := "docs/plugins/" + pages[p.Kind().String()]
		text, err := os.ReadFile(page)
		if err != nil {
			t.Fatal(err)
		}
		if !strings.Contains(string(text), "## "+p.Name()+"\n") {
			t.Errorf("%s has no heading for the built-in %s", page, p.Name())
		}
	}
}
