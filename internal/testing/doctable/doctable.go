// Package doctable generates tables of the manual from a program's flags, keys and metrics. Each program
// has a test that calls it, and make docs runs those tests with UPDATE_DOCS=1.
package doctable

import (
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"testing"
)

// The pages that contain generated tables.
const (
	Configuration = "docs/reference/configuration.md"
	Metrics       = "docs/reference/metrics.md"
)

var tableLines = regexp.MustCompile(`(?m)(^\|.*\n)+`)

// A Table has a row of column names, followed by the other rows.
type Table [][]string

// Markdown renders the table.
func (t Table) Markdown() string {
	var text strings.Builder
	for i, row := range t {
		for _, cell := range row {
			text.WriteString("| " + strings.ReplaceAll(cell, "|", `\|`) + " ")
		}
		text.WriteString("|\n")
		if i == 0 {
			text.WriteString(strings.Repeat("|---", len(row)) + "|\n")
		}
	}
	return text.String()
}

// Check fails the test unless want is the first table under a heading, such as "## Gateway".
// With UPDATE_DOCS=1, it replaces that table.
func Check(t *testing.T, page, heading string, want Table) {
	t.Helper()
	if len(want) < 2 {
		t.Fatalf("the table for %q has no rows", heading)
	}
	before, section, after := split(t, page, heading)
	at := tableLines.FindStringIndex(section)
	if at == nil {
		t.Fatalf("%s has no table under %q", page, heading)
	}
	updated := section[:at[0]] + want.Markdown() + section[at[1]:]
	if updated == section {
		return
	}
	if os.Getenv("UPDATE_DOCS") != "1" {
		t.Fatalf("the table under %q in %s is stale; run make docs", heading, page)
	}
	if err := os.WriteFile(location(page), []byte(before+updated+after), 0o644); err != nil {
		t.Fatal(err)
	}
}

func split(t *testing.T, page, heading string) (before, section, after string) {
	t.Helper()
	text, err := os.ReadFile(location(page))
	if err != nil {
		t.Fatal(err)
	}
	line := "\n" + heading + "\n"
	before, rest, found := strings.Cut(string(text), line)
	if !found {
		t.Fatalf("%s has no heading %q", page, heading)
	}
	section, _, _ = strings.Cut(rest, "\n##")
	return before + line, section, rest[len(section):]
}

func location(page string) string {
	_, source, _, _ := runtime.Caller(0)
	return filepath.Join(filepath.Dir(source), "../../..", page)
}

// Code formats text as inline code, unless it is empty.
func Code(text string) string {
	if text == "" {
		return ""
	}
	return "`" + text + "`"
}
