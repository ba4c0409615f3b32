package repocheck

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// TestPublicPackages compares the importable packages with the supported ones in docs/guides/go-sdk.md
// and the frozen list of all others. A released package can never be removed.
func TestPublicPackages(t *testing.T) {
	root := os.DirFS(".")
	listed := map[string]string{} // package to the file that lists it
	for file, pattern := range map[string]string{
		"docs/guides/go-sdk.md":                          "(?m)^\\| \\[`([a-z0-9/]+)`\\]",
		"internal/repocheck/testdata/other-packages.txt": `(?m)^([^#\s]+)$`,
	} {
		text, err := fs.ReadFile(root, file)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range regexp.MustCompile(pattern).FindAllStringSubmatch(string(text), -1) {
			listed[m[1]] = file
		}
	}
	public := map[string]bool{}
	err := fs.WalkDir(root, ".", func(name string, d fs.DirEntry, err error) error {
		if err != nil || name == "." {
			return err
		}
		if d.IsDir() && (d.Name()[0] == '.' || slices.Contains([]string{"internal", "testdata", "node_modules"}, d.Name())) {
			return fs.SkipDir
		}
		if path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			return nil
		}
		if path.Dir(name) == "." {
			f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.SkipObjectResolution)
			if err == nil && ast.FileExports(f) {
				t.Errorf("%s exports a name: the root package only embeds files", name)
			}
			return err
		}
		f, err := parser.ParseFile(token.NewFileSet(), name, nil, parser.PackageClauseOnly)
		if err == nil && f.Name.Name != "main" {
			public[path.Dir(name)] = true
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	for dir := range public {
		if listed[dir] == "" {
			t.Errorf("%s is a new public package: move it below an internal directory, or list it as supported in docs/guides/go-sdk.md", dir)
		}
	}
	for dir, file := range listed {
		if !public[dir] {
			t.Errorf("%s lists %s, which is not a public package", file, dir)
		}
	}
}
