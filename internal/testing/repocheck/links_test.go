package repocheck

import (
	"fmt"
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/fstest"
)

var (
	codeBlock   = regexp.MustCompile("(?ms)^ *```.*?^ *```")
	codeSpan    = regexp.MustCompile("`[^`]*`")
	linkTarget  = regexp.MustCompile(`\]\(([^)\s]+)[^)]*\)`)
	heading     = regexp.MustCompile(`(?m)^#{1,6} +(.+?) *$`)
	punctuation = regexp.MustCompile(`[^\pL\pN _-]`)
	testName    = regexp.MustCompile(`\b(?:Test|Fuzz|Benchmark)[A-Z]\w+`)
)

// anchors returns the anchors that GitHub generates for a page's headings.
func anchors(prose string) map[string]bool {
	all := map[string]bool{}
	for _, m := range heading.FindAllStringSubmatch(prose, -1) {
		title := strings.ToLower(linkTarget.ReplaceAllString(m[1], ""))
		base := strings.ReplaceAll(punctuation.ReplaceAllString(title, ""), " ", "-")
		anchor := base
		for n := 1; all[anchor]; n++ {
			anchor = fmt.Sprintf("%s-%d", base, n)
		}
		all[anchor] = true
	}
	return all
}

// manualProblems reports broken local links, pages that the README does not lead to, and test
// names outside code blocks. A link to a directory leads to the pages directly inside it.
func manualProblems(t *testing.T, tree fs.FS) (problems []string) {
	t.Helper()
	pages := map[string]string{}
	for _, page := range sourceFiles(t, tree, ".md") {
		text, err := fs.ReadFile(tree, page)
		if err != nil {
			t.Fatal(err)
		}
		pages[page] = codeBlock.ReplaceAllString(string(text), "")
	}
	links := map[string][]string{}
	for page, prose := range pages {
		links[path.Dir(page)] = append(links[path.Dir(page)], page)
		// A name with its own heading is a message of the API, such as TestLease.
		headings := anchors(prose)
		names := slices.DeleteFunc(testName.FindAllString(prose, -1), func(name string) bool { return headings[strings.ToLower(name)] })
		if len(names) > 0 && page != "docs/contributing/development.md" {
			problems = append(problems, page+": mentions test "+names[0])
		}
		for _, m := range linkTarget.FindAllStringSubmatch(codeSpan.ReplaceAllString(prose, ""), -1) {
			if strings.Contains(m[1], ":") {
				continue // external
			}
			file, anchor, _ := strings.Cut(m[1], "#")
			target := page
			if file != "" {
				target = path.Join(path.Dir(page), file)
			}
			links[page] = append(links[page], target)
			if _, err := fs.Stat(tree, target); err != nil {
				problems = append(problems, page+": missing file "+m[1])
			} else if text, isPage := pages[target]; isPage && anchor != "" && !anchors(text)[anchor] {
				problems = append(problems, page+": missing anchor "+m[1])
			}
		}
	}
	reached := map[string]bool{}
	for queue := []string{"README.md"}; len(queue) > 0; queue = queue[1:] {
		if !reached[queue[0]] {
			reached[queue[0]] = true
			queue = append(queue, links[queue[0]]...)
		}
	}
	for page := range pages {
		if !reached[page] {
			problems = append(problems, page+": not reachable from README.md")
		}
	}
	slices.Sort(problems)
	return problems
}

func TestManualLinks(t *testing.T) {
	for _, problem := range manualProblems(t, os.DirFS(".")) {
		t.Error(problem)
	}
}

func TestManualLinksFindsProblems(t *testing.T) {
	tree := fstest.MapFS{}
	for name, text := range map[string]string{
		"README.md": "[ok](docs/a.md#the-ab-key-1) [ok](docs/more) [ok](https://example.org) `f[T](x)`\n" +
			"[bad](gone.md) [bad](docs/a.md#comment)",
		"docs/a.md":      "# The `a.b` key\n## The `a.b` key\n```sh\n# comment\ngo test -run TestFine\n```\n[bad](#top)",
		"docs/more/b.md": "[ok](../a.md) Shown by `TestSomething`.",
		"docs/orphan.md": "[ok](orphan.md)",
		".cache/c.md":    "[ignored](gone.md)",
	} {
		tree[name] = &fstest.MapFile{Data: []byte(text)}
	}
	want := []string{
		"README.md: missing anchor docs/a.md#comment",
		"README.md: missing file gone.md",
		"docs/a.md: missing anchor #top",
		"docs/more/b.md: mentions test TestSomething",
		"docs/orphan.md: not reachable from README.md",
	}
	if got := manualProblems(t, tree); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

var pageMention = regexp.MustCompile(`(docs/[\w/.-]+\.md|CHANGELOG\.md|PLUGINS\.md)(?:#([\w-]+))?`)

// TestPagesNamedOutsideTheManualExist covers messages, comments, units, alerts and the chart.
func TestPagesNamedOutsideTheManualExist(t *testing.T) {
	mentions := 0
	for _, name := range sourceFiles(t, os.DirFS("."), "") {
		// The protocol baseline has the comments of the previous release.
		if path.Ext(name) == ".md" || name == "proto/baseline.binpb" || name == "internal/testing/repocheck/links_test.go" {
			continue
		}
		text, err := os.ReadFile(name)
		if err != nil {
			t.Fatal(err)
		}
		for _, m := range pageMention.FindAllStringSubmatch(string(text), -1) {
			mentions++
			if page, err := os.ReadFile(m[1]); err != nil || m[2] != "" && !anchors(string(page))[m[2]] {
				t.Errorf("%s refers to %s, which does not exist", name, m[0])
			}
		}
	}
	if mentions == 0 {
		t.Error("no file refers to the manual")
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	index, err := os.ReadFile("docs/README.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, page := range sourceFiles(t, os.DirFS("docs"), ".md") {
		hasOwnIndex := strings.Count(page, "/") > 1
		if page != "README.md" && !hasOwnIndex && !strings.Contains(string(index), "]("+page+")") {
			t.Errorf("docs/README.md does not list %s", page)
		}
	}
}
