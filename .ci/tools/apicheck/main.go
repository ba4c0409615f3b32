// Command apicheck fails if a supported Go package of a release has changed incompatibly, or
// if one exposes a type that users cannot name. .ci/compat runs it.
//
// Usage: apicheck RELEASED-DIR CURRENT-DIR
package main

import (
	"errors"
	"fmt"
	"go/types"
	"log"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"golang.org/x/exp/apidiff"
	"golang.org/x/tools/go/packages"
)

// supportedRow matches a row of the table in docs/services/go.md.
var supportedRow = regexp.MustCompile("(?m)^\\| \\[`([a-z0-9/]+)`\\]")

// exposed are the packages whose types the others expose. They are checked even if a release's
// table omits them.
var exposed = []string{"./sdk/dona/decide", "./sdk/worker/target", "./sdk/worker/upstream", "./sdk/worker/fault"}

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: apicheck RELEASED-DIR CURRENT-DIR")
	}
	breaks, err := check(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	if len(breaks) > 0 {
		log.Fatalf("the supported Go API has these problems:\n%s", strings.Join(breaks, "\n"))
	}
}

func check(releasedDir, currentDir string) (breaks []string, err error) {
	patterns, err := supported(releasedDir)
	if err != nil {
		return nil, err
	}
	_, released, err := load(releasedDir, patterns)
	if err != nil {
		return nil, err
	}
	currentPatterns, err := supported(currentDir)
	if err != nil {
		return nil, err
	}
	module, current, err := load(currentDir, append(patterns, currentPatterns...))
	if err != nil {
		return nil, err
	}
	for path, old := range released {
		for _, change := range apidiff.Changes(old, current[path]).Changes {
			if !change.Compatible && !isAccepted(module, path, change.Message) {
				breaks = append(breaks, path+": "+change.Message)
			}
		}
	}
	breaks = append(breaks, hiddenTypes(module, current)...)
	slices.Sort(breaks)
	return breaks, nil
}

// supported returns the patterns of the packages that a release's manual supports.
func supported(dir string) (patterns []string, err error) {
	pages, _ := filepath.Glob(filepath.Join(dir, "docs/*/go*.md")) // its path differs between releases
	if len(pages) != 1 {
		return nil, fmt.Errorf("%s must have one page about the Go SDK, got %q", dir, pages)
	}
	guide := pages[0]
	text, err := os.ReadFile(guide)
	if err != nil {
		return nil, err
	}
	for _, row := range supportedRow.FindAllStringSubmatch(string(text), -1) {
		patterns = append(patterns, "./"+row[1])
	}
	if len(patterns) == 0 {
		return nil, fmt.Errorf("%s lists no supported package", guide)
	}
	return append(patterns, exposed...), nil
}

// load type-checks packages of one module from source, and returns them by import path. A missing
// one is an error.
func load(dir string, patterns []string) (module string, byPath map[string]*types.Package, err error) {
	loaded, err := packages.Load(&packages.Config{Dir: dir, Mode: packages.LoadAllSyntax | packages.NeedModule}, patterns...)
	if err != nil {
		return "", nil, err
	}
	if packages.PrintErrors(loaded) > 0 {
		return "", nil, errors.New("cannot load the supported packages in " + dir)
	}
	byPath = map[string]*types.Package{}
	for _, p := range loaded {
		byPath[p.PkgPath] = p.Types
	}
	return loaded[0].Module.Path, byPath, nil
}
