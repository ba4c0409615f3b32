package scaffold

import (
	"bufio"
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"path/filepath"
	"strconv"
	"strings"

	"github.com/dodona-project/dodona/internal/pluginsources"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

// Module is the path of this project's Go module.
const Module = "github.com/dodona-project/dodona"

// sdkDir is where a Go plugin without a checkout has its copy of the SDK.
const sdkDir = "third_party/dodona"

// addGo adds a Go module that will be written to target.
func (p *project) addGo(target string) {
	if p.Module == "" {
		p.Module = "example.com/" + p.Name
	}
	if p.Checkout == "" {
		p.add("go.mod", goMod(p.Module, p.source("go.mod"), "./"+sdkDir))
		p.add("go.sum", p.source("go.sum"))
	} else if err := p.addCheckoutModule(target); err != nil {
		p.fail(err)
	}
	program := p.Kind
	if p.API {
		program += "-api"
	}
	p.render("main.go", program+".go.tmpl")
	p.render("main_test.go", "main_test.go.tmpl")
	p.render("Makefile", "Makefile.tmpl")
	p.render(".gitignore", "gitignore.tmpl")
	if p.Checkout == "" {
		p.addSDK()
	}
}

// addSDK adds the embedded Go packages, without their tests, as a module of their own.
func (p *project) addSDK() {
	p.fail(fs.WalkDir(pluginsources.FS, ".", func(name string, d fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case name == "examples":
			return fs.SkipDir
		case !d.IsDir() && !strings.HasSuffix(name, "_test.go"):
			p.add(path.Join(sdkDir, name), p.source(name))
		}
		return nil
	}))
}

// addCheckoutModule adds a go.mod and a go.sum that refer to the checkout.
func (p *project) addCheckoutModule(target string) error {
	dir, err := filepath.Abs(p.Checkout)
	if err == nil {
		err = IsCheckout(dir)
	}
	if err != nil {
		return fmt.Errorf("%s: %w", p.Checkout, err)
	}
	mod, err := textfile.ReadRaw(filepath.Join(dir, "go.mod"))
	if err != nil {
		return err
	}
	sum, err := textfile.ReadRaw(filepath.Join(dir, "go.sum"))
	if err != nil {
		return err
	}
	p.add("go.mod", goMod(p.Module, mod, relative(target, dir)))
	p.add("go.sum", sum)
	return nil
}

// ErrNoCheckout means that a directory is not a checkout of this project.
var ErrNoCheckout = errors.New("has no go.mod for " + Module)

// IsCheckout reports whether a folder holds the source of this project: nil, an
// error that is ErrNoCheckout, or that of reading it.
func IsCheckout(dir string) error {
	text, err := textfile.ReadRaw(filepath.Join(dir, "go.mod"))
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return ErrNoCheckout
	case err != nil:
		return err
	}
	line, _, _ := strings.Cut(string(text), "\n")
	if strings.TrimSpace(line) != "module "+Module {
		return ErrNoCheckout
	}
	return nil
}

// goMod returns the new module's go.mod, which replaces this project with the directory dir. It
// takes the requirements from theirs, this project's go.mod, so that the plugin builds with the
// tested versions and the go command has nothing to resolve.
func goMod(module string, theirs []byte, dir string) []byte {
	var b bytes.Buffer
	_, _ = fmt.Fprintf(&b, "module %s\n", module)
	var required []string
	in := false
	lines := bufio.NewScanner(bytes.NewReader(theirs))
	for lines.Scan() {
		line, _, _ := strings.Cut(lines.Text(), "//")
		words := strings.Fields(line)
		switch {
		case len(words) == 2 && (words[0] == "go" || words[0] == "toolchain"):
			_, _ = fmt.Fprintf(&b, "\n%s %s\n", words[0], words[1])
		case len(words) == 2 && words[0] == "require" && words[1] == "(":
			in = true
		case len(words) == 1 && words[0] == ")":
			in = false
		case len(words) == 3 && words[0] == "require":
			required = append(required, words[1]+" "+words[2])
		case in && len(words) == 2:
			required = append(required, words[0]+" "+words[1])
		}
	}
	_, _ = fmt.Fprintf(&b, "\nrequire %s v0.0.0\n\n", Module)
	_, _ = fmt.Fprintf(&b, "// To build against another checkout: go mod edit -replace %s=DIR\nreplace %s => %s\n\n", Module, Module, quoted(dir))
	_, _ = b.WriteString("require (\n")
	for _, r := range required {
		_, _ = fmt.Fprintf(&b, "\t%s // indirect\n", r)
	}
	_, _ = b.WriteString(")\n")
	return b.Bytes()
}

// quoted is a path as go.mod has it.
func quoted(path string) string {
	if strings.ContainsAny(path, " \t\"'`(),;[]{}=!") || strings.Contains(path, "//") {
		return strconv.Quote(path)
	}
	return path
}

// relative returns the path from the new module to the checkout. It stays absolute below
// a symbolic link, where ".." depends on how the directory was entered.
func relative(target, checkout string) string {
	target, err := filepath.Abs(target)
	if err != nil {
		return checkout
	}
	parent, _ := filepath.EvalSymlinks(filepath.Dir(target))
	rel, err := filepath.Rel(target, checkout)
	if err != nil || parent != filepath.Dir(target) {
		return checkout
	}
	return filepath.ToSlash(rel)
}
