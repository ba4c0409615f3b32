package render

import (
	"slices"
	"strings"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestScriptOutputIsPlainText(t *testing.T) {
	for output, want := range map[string]string{
		"\x1b[31m1 failed\x1b[0m\r\n":           "1 failed",
		"\x1b]8;;file:///a\alink\x1b]8;;\x1b\\": "link",
		"10%\r100%":                             "100%",
		"\tat \x1bc\u202e":                      `    at \x1bc\u202e`,
		"\x9b2J":                                "\uFFFD2J",
		"```":                                   "```",
		strings.Repeat("é", 600):                strings.Repeat("é", maxOutputLine) + "...",
	} {
		f := FailedCheck{Check: &donav1.AnalysisResult{Provider: "exec", Name: "e2e"}, Evidence: []byte("heading\n" + output)}
		if got := f.Lines(); !slices.Equal(got, []string{"", "Output of e2e:", "  | " + want}) {
			t.Errorf("%q is shown as %q", output, got)
		}
		if got := f.markdownBlock(); !slices.Equal(got, []string{"", "Output of `e2e`:", "", "```text", "  | " + want, "```"}) {
			t.Errorf("%q in Markdown is %q", output, got)
		}
	}
}

func TestScriptOutputDoesNotRepeatTheDetail(t *testing.T) {
	f := FailedCheck{Check: &donav1.AnalysisResult{Provider: "exec", Detail: "exit code 2: no cart"}, Evidence: []byte("heading\nno cart\n")}
	if got := f.Lines(); len(got) > 0 {
		t.Errorf("got %q", got)
	}
}

func TestEvidenceOfAnyProviderIsBoundedText(t *testing.T) {
	long := slices.Concat(slices.Repeat([]string{"a"}, 20), []string{"[output omitted]"}, slices.Repeat([]string{"z"}, 20))
	for evidence, want := range map[string][]string{
		"":                                 nil,
		"first\n\x1b[31msecond\x1b[0m\a\n": {"first", Clean("second\a")},
		`{"orders":12345678901234567890}`:  {"{", `  "orders": 12345678901234567890`, "}"},
		"caf\xe9 is closed for today":      {"caf\uFFFD is closed for today"},
		"\x89PNG\r\n\x1a\n\x00\x00":        {"[10 bytes of binary data (image/png); to save them, use dona attest fetch --evidence]"},
		strings.Repeat("x", 60_000):        {strings.Repeat("x", maxOutputLine) + "..."},
		strings.Repeat("a\n", 500) + strings.Repeat("z\n", 500): long,
	} {
		f := FailedCheck{Check: &donav1.AnalysisResult{Provider: "journey"}, Evidence: []byte(evidence)}
		if got := f.Text(); !slices.Equal(got, want) {
			t.Errorf("%.40q: got %q, want %q", evidence, got, want)
		}
	}
}
