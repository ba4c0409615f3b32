package repocheck

import (
	"bytes"
	"os"
	"path"
	"strings"
	"testing"
)

func TestEveryPackageHasOneDoc(t *testing.T) {
	for dir, p := range packages(t) {
		if strings.HasPrefix(dir, "proto/") {
			continue
		}
		switch len(p.docs) {
		case 1:
			for file, doc := range p.docs {
				if len(strings.Fields(doc)) < 6 {
					t.Errorf("%s: the package comment is too short: %q", file, doc)
				}
			}
		case 0:
			if !p.testDoc {
				t.Errorf("%s: add a package comment that says what it does and what calls it", dir)
			}
		default:
			t.Errorf("%s: %d files have a package comment, want one", dir, len(p.docs))
		}
	}
}

func TestNames(t *testing.T) {
	for dir := range packages(t) {
		switch path.Base(dir) {
		case "util", "utils", "common", "helpers", "misc":
			t.Errorf("%s: name the package after its job", dir)
		}
	}
}

func TestFilesStaySmall(t *testing.T) {
	const maxLines = 500
	for _, name := range sourceFiles(t, os.DirFS("."), ".go") {
		if strings.HasSuffix(name, ".pb.go") || strings.HasSuffix(name, "_test.go") {
			continue
		}
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		if n := bytes.Count(text, []byte("\n")); n > maxLines {
			t.Errorf("%s has %d lines, and the limit is %d; split it by job", name, n, maxLines)
		}
	}
}
