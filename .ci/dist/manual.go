package main

import (
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

// addManual adds the manual, and the examples and .proto files that it links to.
func (t tree) addManual(dir string) error {
	for _, name := range []string{"README.md", "CHANGELOG.md", "PLUGINS.md", "docs"} {
		if err := t.add(path.Join(dir, name), name); err != nil {
			return err
		}
	}
	return t.addLinkedSources(dir)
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
