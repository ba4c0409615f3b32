// Command apicheck fails if a supported Go package of a release has changed incompatibly.
// .ci/compat runs it.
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

// supportedRow matches a row of the table in docs/guides/go-sdk.md.
var supportedRow = regexp.MustCompile("(?m)^\\| \\[`([a-z0-9/]+)`\\]")

// exposed are the packages whose types appear in those of that table, or that the manual links to.
var exposed = []string{"./sdk/dona/decide", "./internal/routing/ingressrule", "./internal/routing/mirror", "./sdk/worker/target", "./sdk/worker/upstream"}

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
		log.Fatalf("these changes break the supported Go API of the previous release:\n%s", strings.Join(breaks, "\n"))
	}
}

func check(releasedDir, currentDir string) (breaks []string, err error) {
	patterns, err := supported(releasedDir)
	if err != nil {
		return nil, err
	}
	released, err := load(releasedDir, patterns)
	if err != nil {
		return nil, err
	}
	current, err := load(currentDir, patterns)
	if err != nil {
		return nil, err
	}
	for path, old := range released {
		for _, change := range apidiff.Changes(old, current[path]).Changes {
			isVersion := strings.HasPrefix(change.Message, "SDKVersion: value changed") // as in every release
			if !change.Compatible && !isVersion {
				breaks = append(breaks, path+": "+change.Message)
			}
		}
	}
	slices.Sort(breaks)
	return breaks, nil
}

// supported returns the patterns of the packages that a release's manual supports.
func supported(dir string) (patterns []string, err error) {
	guide := filepath.Join(dir, "docs/guides/go-sdk.md")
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

// load type-checks packages from source, and returns them by import path. A missing one is an error.
func load(dir string, patterns []string) (map[string]*types.Package, error) {
	loaded, err := packages.Load(&packages.Config{Dir: dir, Mode: packages.LoadAllSyntax}, patterns...)
	if err != nil {
		return nil, err
	}
	if packages.PrintErrors(loaded) > 0 {
		return nil, errors.New("cannot load the supported packages in " + dir)
	}
	byPath := map[string]*types.Package{}
	for _, p := range loaded {
		byPath[p.PkgPath] = p.Types
	}
	return byPath, nil
}
