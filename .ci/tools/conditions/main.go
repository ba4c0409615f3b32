// Command conditions reports long conditions and untested side effects in statement
// headers, on the lines of Go code that changed after a commit. make lint runs it.
//
// Usage: conditions DIR COMMIT
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"log"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

func main() {
	log.SetFlags(0)
	if len(os.Args) != 3 {
		log.Fatal("usage: conditions DIR COMMIT")
	}
	reports, err := lint(os.Args[1], os.Args[2])
	if err != nil {
		log.Fatal(err)
	}
	if len(reports) > 0 {
		log.Fatal(strings.Join(reports, "\n"))
	}
}

// lint returns one report for each finding in the changed lines of the repository in dir.
func lint(dir, commit string) (reports []string, err error) {
	changes, err := changedLines(dir, commit)
	if err != nil {
		return nil, err
	}
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		positions := token.NewFileSet()
		file, err := parser.ParseFile(positions, filepath.Join(dir, name), nil, parser.ParseComments|parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		if ast.IsGenerated(file) {
			continue
		}
		for _, f := range check(positions, file) {
			if slices.ContainsFunc(changes[name], f.lines.overlaps) {
				reports = append(reports, fmt.Sprintf("%s:%d: %s", name, f.lines.first, f.message))
			}
		}
	}
	return reports, nil
}
