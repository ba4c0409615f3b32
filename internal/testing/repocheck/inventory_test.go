package repocheck

import (
	"encoding/json"
	"fmt"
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
	for _, p := range builtin.All() {
		kind := strings.ToLower(strings.TrimPrefix(p.Kind().String(), "KIND_"))
		name := fmt.Sprintf("docs/reference/plugins/%s-%s.md", kind, p.Name())
		if _, err := os.Stat(name); err != nil {
			t.Errorf("built-in %s %s has no page: %v", kind, p.Name(), err)
		}
	}
}
