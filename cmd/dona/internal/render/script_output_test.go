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
		f := FailedScript{Check: &donav1.AnalysisResult{Name: "e2e"}, Evidence: []byte("heading\n" + output)}
		if got := f.Lines(); !slices.Equal(got, []string{"", "Output of e2e:", "  | " + want}) {
			t.Errorf("%q is shown as %q", output, got)
		}
		if got := f.Markdown(); !slices.Equal(got, []string{"Output of `e2e`:", "", "```text", "  | " + want, "```", ""}) {
			t.Errorf("%q in Markdown is %q", output, got)
		}
	}
}

func TestScriptOutputDoesNotRepeatTheDetail(t *testing.T) {
	f := FailedScript{Check: &donav1.AnalysisResult{Detail: "exit code 2: no cart"}, Evidence: []byte("heading\nno cart\n")}
	if got := f.Lines(); len(got) > 0 {
		t.Errorf("got %q", got)
	}
}
