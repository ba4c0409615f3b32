package main

import (
	_ "embed"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

//go:embed moved-pages.txt
var movedPages string

// addManual adds the manual, and the examples and .proto files that it links to. Installed units
// and released programs name pages that have moved, so each old path gets a page with a link.
func (t tree) addManual(dir string) error {
	for _, name := range []string{"README.md", "PLUGINS.md", "docs"} {
		if err := t.add(path.Join(dir, name), name); err != nil {
			return err
		}
	}
	if err := t.addLinkedSources(dir); err != nil {
		return err
	}
	for line := range strings.Lines(movedPages) {
		if strings.HasPrefix(line, "#") {
			continue
		}
		from, to, _ := strings.Cut(strings.TrimSpace(line), " ")
		err := fs.WalkDir(os.DirFS("docs"), to, func(page string, d fs.DirEntry, err error) error {
			if err != nil || d.IsDir() {
				return err
			}
			old := from + page[len(to):]
			up := strings.Repeat("../", strings.Count(old, "/"))
			text := fmt.Appendf(nil, "This page is now [%s](%s). The [index](%sREADME.md) lists all pages.\n", page, up+page, up)
			t[path.Join(dir, "docs", old)] = entry{data: text}
			return nil
		})
		if err != nil {
			return fmt.Errorf("moved-pages.txt: %w", err)
		}
	}
	return nil
}

// addLinkedSources adds the .proto files, and the examples without their tests and without what
// running them has left in the checkout.
func (t tree) addLinkedSources(dir string) error {
	sources := tree{}
	for _, name := range []string{"examples", "proto"} {
		if err := sources.add(name, name); err != nil {
			return err
		}
	}
	ignored := git("ls-files", "--others", "--ignored", "--exclude-standard", "--directory", "examples")
	for name, e := range sources {
		isIgnored := slices.ContainsFunc(ignored, func(prefix string) bool {
			return name == prefix || strings.HasSuffix(prefix, "/") && strings.HasPrefix(name, prefix)
		})
		if isIgnored || strings.HasSuffix(name, "_test.go") {
			continue
		}
		if strings.HasPrefix(name, "proto/") && path.Ext(name) != ".proto" {
			continue
		}
		info, err := os.Stat(name)
		if err != nil {
			return err
		}
		if info.Mode()&0o100 != 0 {
			e.mode = 0o755
		}
		// A symbolic link is shipped as a copy of its target.
		if e.source, err = filepath.EvalSymlinks(name); err != nil {
			return err
		}
		t[path.Join(dir, name)] = e
	}
	return nil
}
