package release

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/rogpeppe/go-internal/txtar"
	"go.yaml.in/yaml/v3"
)

// correction is an entry of testdata/corrections.yaml.
type correction struct{ Change, File, Old, New string }

func corrections(t *testing.T) []correction {
	t.Helper()
	var file struct{ Corrections []correction }
	decoder := yaml.NewDecoder(strings.NewReader(read(t, "testdata/corrections.yaml")))
	decoder.KnownFields(true)
	must(t, decoder.Decode(&file))
	return file.Corrections
}

func (c correction) replace(text string) (string, error) {
	if n := strings.Count(text, c.Old); n != 1 {
		return "", fmt.Errorf("%s contains %q %d times, want once", c.File, c.Old, n)
	}
	return strings.Replace(text, c.Old, c.New, 1), nil
}

// machineReadable matches the parts of expected output that programs depend on: an exit code
// that a shell printed, and a JSON field with its constant, number or boolean.
var machineReadable = regexp.MustCompile(`(?i:exit|code|status)\D{0,12}\d+|"\w+\\?": ?(\\?"[A-Z_0-9]+\\?"|\d+|true|false)?`)

// apply returns the corrected text of a test. It fails unless only expected messages differ.
func (c correction) apply(text string) (string, error) {
	corrected, err := c.replace(text)
	if err != nil {
		return "", err
	}
	var mask func(string) (string, error)
	switch {
	case strings.HasSuffix(c.File, "_test.go"):
		mask = maskGoMessages
	case strings.HasSuffix(c.File, ".txt") && strings.Contains(c.File, "/testdata/"):
		mask = maskScriptMessages
	default:
		return "", fmt.Errorf("a correction may change only Go tests and test scripts, not %s", c.File)
	}
	before, err := mask(text)
	if err != nil {
		return "", err
	}
	after, err := mask(corrected)
	if err != nil {
		return "", fmt.Errorf("%s after the correction: %w", c.File, err)
	}
	if before != after {
		return "", fmt.Errorf("%s: replacing %q changes more than an expected message, which is a break", c.File, c.Old)
	}
	kept := machineReadable.FindAllString(corrected, -1)
	for _, part := range machineReadable.FindAllString(text, -1) {
		i := slices.Index(kept, part)
		if i < 0 {
			return "", fmt.Errorf("%s: replacing %q changes %s, which is a break", c.File, c.Old, part)
		}
		kept = kept[i+1:]
	}
	return corrected, nil
}

// messageArguments has the position of the expected message for the helpers of the system tests.
var messageArguments = map[string]int{"mustPrint": 1, "untilPrinted": 0, "awaitOutput": 1, "expectFailure": 1, "WaitForOutput": 0}

// maskGoMessages returns a Go test without the string literals that are expected messages.
func maskGoMessages(text string) (string, error) {
	file, err := parser.ParseFile(token.NewFileSet(), "", text, parser.SkipObjectResolution)
	if err != nil {
		return "", err
	}
	var messages []*ast.BasicLit
	ast.Inspect(file, func(node ast.Node) bool {
		if message := expectedMessage(node); message != nil {
			messages = append(messages, message)
		}
		return true
	})
	slices.SortFunc(messages, func(a, b *ast.BasicLit) int { return int(b.Pos() - a.Pos()) })
	for _, message := range messages {
		text = text[:message.Pos()-file.FileStart] + text[message.End()-file.FileStart:]
	}
	return text, nil
}

// expectedMessage returns the message if node calls one of the helpers in messageArguments.
func expectedMessage(node ast.Node) *ast.BasicLit {
	call, ok := node.(*ast.CallExpr)
	if !ok {
		return nil
	}
	method, ok := call.Fun.(*ast.SelectorExpr)
	if !ok {
		return nil
	}
	position, ok := messageArguments[method.Sel.Name]
	if !ok || position >= len(call.Args) {
		return nil
	}
	literal, _ := call.Args[position].(*ast.BasicLit)
	return literal
}

var (
	outputPattern = regexp.MustCompile(`(?m)^((?:! )?std(?:out|err) (?:-count=\d+ )?)'(?:[^'\n]|'')+'$`)
	outputFile    = regexp.MustCompile(`(?m)^cmp(?:env)? std(?:out|err) \S+$`)
)

// maskScriptMessages returns a script without its output patterns, and without the contents of
// the files that it uses only for comparison with output.
func maskScriptMessages(text string) (string, error) {
	archive := txtar.Parse([]byte(text))
	script := outputPattern.ReplaceAllString(string(archive.Comment), "$1")
	comparisons := strings.Fields(strings.Join(outputFile.FindAllString(script, -1), "\n"))
	otherWords := strings.FieldsFunc(outputFile.ReplaceAllString(script, ""), func(r rune) bool { return strings.ContainsRune(" \t\n'\"=/@<", r) })
	for i, file := range archive.Files {
		if slices.Contains(comparisons, file.Name) && !slices.Contains(otherWords, file.Name) {
			archive.Files[i].Data = nil
		}
	}
	archive.Comment = []byte(script)
	return string(txtar.Format(archive)), nil
}

func TestCorrectionsChangeOnlyMessages(t *testing.T) {
	const goTest, script, manual = "cli/apply_test.go", "cli/testdata/apply.txt", "docs/guides/gitops.md"
	files := map[string]string{
		goTest: `package cli
func test() {
	s.mustPrint(2, "not a list", "dona flag set web dark")
	s.mustPrint(0, "printed exit 4", "dona-host init || echo printed $?")
	s.expectEndpoints(0, 1)
}`,
		script: `code 3 dona validate -f web.yaml
stderr 'unknown key'
! stdout 'valid file'
exec dona status --json
stdout '"state":"PROMOTED"'
cmp stdout report
exec dona apply -f export
cmp stdout export
-- web.yaml --
service: web
-- report --
all is well
-- export --
service: shop
`,
		manual: "dona apply -f web.yaml",
	}
	for _, c := range []struct {
		name, file, old, new string
		allowed              bool
	}{
		{"message", goTest, "not a list", "must be a list", true},
		{"pattern", script, "unknown key", "unknown field", true},
		{"expected output", script, "all is well", "healthy", true},
		{"new JSON field", script, `"PROMOTED"'`, `"PROMOTED","id":1'`, true},
		{"exit code", goTest, `2, "not a list"`, `0, "not a list"`, false},
		{"printed exit code", goTest, "exit 4", "exit 1", false},
		{"command", goTest, "set web", "set other", false},
		{"code in a message", goTest, `a list", "dona`, `a list", "true || dona`, false},
		{"another result", goTest, "(0, 1)", "(0, 0)", false},
		{"exit code of a script", script, "code 3", "code 1", false},
		{"command of a script", script, "dona validate", "dona validate --strict", false},
		{"command after a pattern", script, "unknown key'", "unknown key'\nskip 'it'", false},
		{"negation", script, "! stdout", "stdout", false},
		{"input file", script, "service: web", "service: www", false},
		{"output that is also an input", script, "service: shop", "service: store", false},
		{"JSON field", script, "state", "phase", false},
		{"JSON constant", script, "PROMOTED", "DONE", false},
		{"manual", manual, "apply", "apply --retry", false},
	} {
		edit := correction{File: c.file, Old: c.old, New: c.new}
		_, err := edit.replace(files[c.file])
		must(t, err)
		if _, err := edit.apply(files[c.file]); (err == nil) != c.allowed {
			t.Errorf("%s: got error %v, want allowed = %t", c.name, err, c.allowed)
		}
	}
}

// TestCorrectionsAreListed checks that each correction quotes a change since the last release.
func TestCorrectionsAreListed(t *testing.T) {
	versions := releasedVersions(read(t, upgradePage))
	last := versions[len(versions)-1]
	changes, _ := section(read(t, changesPage), changesHeading+last)
	for _, c := range corrections(t) {
		if n := strings.Count(changes, c.Change); n != 1 {
			t.Errorf("the correction to %s must quote one of the changes since %s, but %q occurs %d times", c.File, last, c.Change, n)
		}
	}
}
