package scaffold

import (
	"bytes"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"
	"testing"
)

// written returns the files of a new plugin without a checkout.
func written(t *testing.T, o Options) map[string][]byte {
	t.Helper()
	o.Name = "x"
	dir := filepath.Join(t.TempDir(), o.Name)
	if _, err := Write(dir, o); err != nil {
		t.Fatal(err)
	}
	files := map[string][]byte{}
	err := fs.WalkDir(os.DirFS(dir), ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && !d.IsDir() {
			files[name], err = os.ReadFile(filepath.Join(dir, name))
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
	return files
}

// The files of every platform count, so this reads the imports instead of building.
func TestModuleWithoutACheckoutHasEveryImport(t *testing.T) {
	for _, o := range []Options{{Kind: "strategy"}, {Kind: "probe"}, {Kind: "analysis"}, {Kind: "analysis", API: true}} {
		files := written(t, o)
		packages := map[string]bool{}
		for name := range files {
			if path.Ext(name) == ".go" {
				packages[path.Dir(name)] = true
			}
		}
		for name, text := range files {
			if path.Ext(name) != ".go" {
				continue
			}
			parsed, err := parser.ParseFile(token.NewFileSet(), name, text, parser.ImportsOnly)
			if err != nil {
				t.Fatal(err)
			}
			for _, spec := range parsed.Imports {
				dir, isOurs := strings.CutPrefix(strings.Trim(spec.Path.Value, `"`), Module+"/")
				if isOurs && !packages[path.Join(sdkDir, dir)] {
					t.Fatalf("%s imports %s: add that to the go:embed lines of embed.go in the repository's root", name, dir)
				}
			}
		}
	}
}

func TestScaffoldsArePortableAndCurrent(t *testing.T) {
	root, err := filepath.Abs(checkout)
	if err != nil {
		t.Fatal(err)
	}
	for lang, dir := range map[string]string{Go: sdkDir, Python: "dodona", Node: "dodona"} {
		for _, kind := range []string{"analysis", "probe"} {
			o := Options{Kind: kind, Lang: lang}
			files, elsewhere := written(t, o), written(t, o)
			for name, text := range files {
				if !bytes.Equal(text, elsewhere[name]) || bytes.Contains(text, []byte(root+"/cmd")) {
					t.Errorf("%s of a %s %s depends on this machine's directories", name, lang, kind)
				}
			}
			protocol := "proto/plugin/v1/" + kind + ".proto"
			want, err := os.ReadFile(filepath.Join(root, protocol))
			if err != nil || !bytes.Equal(files[path.Join(dir, protocol)], want) {
				t.Errorf("a %s %s does not have the repository's %s: %v", lang, kind, protocol, err)
			}
		}
	}
}
