// Package scaffold generates a plugin's directory for "dona plugin new": a working program in Go,
// Python or Node.js, the protocol's implementation and a Makefile. It overwrites nothing and
// leaves nothing behind on failure.
package scaffold

import (
	"bytes"
	"cmp"
	"embed"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
	"text/template"

	_ "github.com/dodona-project/dodona" // sets pluginsources.FS
	"github.com/dodona-project/dodona/internal/pluginsources"
)

// Kinds are the kinds of plugins that can be written.
var Kinds = []string{"strategy", "analysis", "probe"}

// The languages in which plugins can be written. A strategy requires Go.
const (
	Go     = "go"
	Python = "python"
	Node   = "node"
)

// MainFiles has the file that the author edits, by language.
var MainFiles = map[string]string{Go: "main.go", Python: "main.py", Node: "main.ts"}

//go:embed templates/*/*.tmpl templates/python/*.py templates/node/*.js
var templates embed.FS

// Options specify what is written.
type Options struct {
	Kind     string // one of Kinds
	Name     string // of the plugin and of its program
	Lang     string // empty = Go
	Module   string // Go: path of the new module; empty = example.com/Name
	Checkout string // Go: this project's source directory; empty = the module gets a copy of the SDK
	API      bool   // Go: an analysis that queries an HTTP API
}

// project collects a plugin's files in memory, and the first error.
type project struct {
	Options
	names   []string
	content map[string][]byte
	err     error
}

// Write writes the plugin into dir, which must not exist. It returns the names of the entries of
// dir, with a slash after those of directories.
func Write(dir string, o Options) (entries []string, err error) {
	o.Lang = cmp.Or(o.Lang, Go)
	p := &project{Options: o, content: map[string][]byte{}}
	switch o.Lang {
	case Go:
		p.addGo(dir)
	case Python:
		p.addPython()
	case Node:
		p.addNode()
	default:
		p.fail(fmt.Errorf("unknown language %q", o.Lang))
	}
	if p.err != nil {
		return nil, p.err
	}
	if err := os.Mkdir(dir, 0o755); err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			_ = os.RemoveAll(dir)
		}
	}()
	for _, name := range p.names {
		file := filepath.Join(dir, name)
		if err := os.MkdirAll(filepath.Dir(file), 0o755); err != nil {
			return nil, err
		}
		if err := os.WriteFile(file, p.content[name], 0o644); err != nil {
			return nil, err
		}
		if entry := strings.SplitAfter(name, "/")[0]; !slices.Contains(entries, entry) {
			entries = append(entries, entry)
		}
	}
	return entries, nil
}

func (p *project) fail(err error) {
	p.err = cmp.Or(p.err, err)
}

func (p *project) add(name string, content []byte) {
	p.names = append(p.names, name)
	p.content[name] = content
}

// source returns an embedded file of the repository.
func (p *project) source(name string) []byte {
	content, err := fs.ReadFile(pluginsources.FS, name)
	p.fail(err)
	return content
}

// render adds a file from one of the language's templates.
func (p *project) render(name, from string) {
	t, err := template.ParseFS(templates, path.Join("templates", p.Lang, from), "templates/shared/*.tmpl")
	if err != nil {
		p.fail(fmt.Errorf("read the template of a plugin of kind %q: %w", p.Kind, err))
		return
	}
	var b bytes.Buffer
	p.fail(t.Execute(&b, p.Options))
	p.add(name, b.Bytes())
}
