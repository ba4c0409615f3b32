package idlist

import (
	"encoding/binary"
	"fmt"
	"io"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"unicode/utf16"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
)

func parseStdin(content string) ([]string, error) {
	conditions, _, err := Parse(&cliapp.App{Stdin: strings.NewReader(content), Stderr: io.Discard}, "@unit in_file -", flagrule.ParseConditions)
	if err != nil {
		return nil, err
	}
	return conditions[0].Values, nil
}

func numbered(format string, n int) string {
	var text strings.Builder
	for i := range n {
		fmt.Fprintf(&text, format+"\n", i)
	}
	return text.String()
}

func TestFilesAsPeopleSaveThem(t *testing.T) {
	wide, err := binary.Append(nil, binary.LittleEndian, utf16.Encode([]rune("\ufeff007\r\nzoë\r\n")))
	if err != nil {
		t.Fatal(err)
	}
	for _, content := range []string{
		"007\nzoë", "\ufeff007\r\nzoë\r\n", "007\rzoë\r", string(wide), "\n\n zoë \n\n\t007\u00a0\n007\n", "\"007\"\n\"zoë\"\n\"\"\n",
		"sep=,\nuser_id\n007\nzoë\n", "\"Customer ID\"\r\n\"007\"\r\n\"zoë\"\r\n", "accountId,,\n007,,\nzoë,,\n,,\n", "# beta users, May\n007\n\ufeffzoë\n",
	} {
		if got, err := parseStdin(content); err != nil || !slices.Equal(got, []string{"007", "zoë"}) {
			t.Errorf("%q: got %q, %v", content, got, err)
		}
	}
	got, err := parseStdin("david\nid\n#12\nauth0|a\n\"a,b\"\n\"say \"\"x\"\"\"\nand\n")
	if want := []string{"#12", "a,b", "and", "auth0|a", "david", "id", `say "x"`}; err != nil || !slices.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
}

func TestInvalidFiles(t *testing.T) {
	for content, want := range map[string]string{
		"": "no IDs", "\ufeff\r\n\n": "no IDs", "id\n": "no IDs", "a\nb,c\n": `-:2: "b,c" has several columns`, "a;b": "several columns",
		"a\tb": "several columns", "a b": "several columns", `"a","b"`: "several columns", `["a"]`: "brackets", "[\n\"a\"\n]": "brackets",
		"'a'": "quotation marks", "```csv\na\n```": "quotation marks", "“a”": "quotation marks", "\"a\nb\"": "quotation marks", `="007"`: "quotation marks",
		"zo\xeb": "not UTF-8", "zo\ufffd": "not UTF-8", "z\x00o\x00": "not UTF-8", "PK\x03\x04": "not text", "1.23457E+11": "rounded", strings.Repeat("a", 1025): "the limit is 1024",
		numbered("%d", 100_001): "100001 distinct IDs", numbered("%01000d", 3_701): "the limit is 3700000",
	} {
		if _, err := parseStdin(content); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%.40q: got %v, want an error with %q", content, err, want)
		}
	}
}

func TestServiceFilePathsAreRelativeToIt(t *testing.T) {
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "my ids.txt"), []byte("b\na\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	name, a := filepath.Join(dir, "team", "web.yaml"), &cliapp.App{Stderr: io.Discard}
	const rule = `user in_file "../my ids.txt"`
	got, _, err := ResolveServiceFile(a, name, []byte(`
segments: {beta: {match: [&beta `+rule+`]}}
flags:
  dark: {require: [*beta], match: [a in b -> x, `+rule+` -> y], default: {match: [a in_file missing]}}`))
	if want := map[string]string{rule: "user in a,b", rule + " -> y": "user in a,b -> y"}; err != nil || !maps.Equal(got, want) {
		t.Errorf("got %q, %v, want %q", got, err, want)
	}
	_, _, err = ResolveServiceFile(a, name, []byte("segments:\n  beta:\n    match: [a in_file missing]"))
	if err == nil || !strings.Contains(err.Error(), "web.yaml:3:13: ") || !strings.Contains(err.Error(), filepath.Join("team", "missing")) {
		t.Errorf("a missing list: %v", err)
	}
}

func TestHeadingsOfSeveralWords(t *testing.T) {
	for _, heading := range []string{"Email Address", "E-mail address", "Customer Number", "User Name", "Billing Account ID"} {
		if got, err := parseStdin(heading + "\nkim\n"); err != nil || !slices.Equal(got, []string{"kim"}) {
			t.Errorf("%s: got %q, %v", heading, got, err)
		}
	}
	for _, id := range []string{"team_a_id", "email_address", "Lucky Number"} {
		if got, err := parseStdin(`"` + id + `"`); err != nil || !slices.Equal(got, []string{id}) {
			t.Errorf("%s: got %q, %v", id, got, err)
		}
	}
}

func TestErrorsSuggestTheCorrection(t *testing.T) {
	for content, want := range map[string]string{
		"id,email\n": "cut -d ',' -f 1", "id;email\n": "cut -d ';' -f 1", "id\temail\n": "cut -f 1", "Beta testers\nkim\n": "if it is a heading, delete it",
	} {
		if _, err := parseStdin(content); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: got %v, want an error with %q", content, err, want)
		}
	}
}
