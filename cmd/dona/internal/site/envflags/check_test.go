package envflags

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// The values are those that systemd 252 reads.
func TestCheckFile(t *testing.T) {
	for line, want := range map[string]struct{ value, cause string }{
		"A=secret":               {"secret", ""},
		"  A = secret two  ":     {"secret two", ""},
		`A='secret # \n ${B}'`:   {`secret # \n ${B}`, ""},
		`A="secret \" \\ \$ \d"`: {`secret " \ $ \d`, ""},
		"A=secret#1":             {"secret#1", ""},
		`A=secret\ two`:          {"secret two", ""},
		"export A=secret":        {"", hasExport},
		"A: secret":              {"", notAssignment},
		"a-b=secret":             {"", notAssignment},
		"\ufeffA=secret":         {"", hasMark},
		"A=secret # note":        {"secret # note", keepsComment},
		`A="secret" # note`:      {"secret# note", keepsComment},
		`A="secret" two`:         {"secrettwo", joinsText},
		`A=secret\cd`:            {"secretcd", dropsBackslash},
		`A="secret\n"`:           {`secret\n`, keepsEscape},
		"A=“secret”":             {"“secret”", keepsQuotes},
		"A=secret${B}":           {"secret${B}", notExpanded},
		`A="secret`:              {"secret", openQuote},
		`# secret \`:             {"", hidesNextLine},
	} {
		for _, newline := range []string{"\n", "\r\n", "\r"} {
			text := strings.ReplaceAll("# it's a comment\n\nB='one'\n; another\n"+line, "\n", newline)
			var wantWarnings []string
			if want.cause != "" {
				wantWarnings = []string{"web.env, line 5: " + want.cause}
			}
			if got, err := CheckFile("web.env", text); err != nil || !slices.Equal(got, wantWarnings) {
				t.Errorf("%q: got %q, %v; want %q", text, got, err, wantWarnings)
			}
			if got := ParseFile(text)["A"].Value; got != want.value {
				t.Errorf("%q: A is %q, want %q", text, got, want.value)
			}
		}
	}
}

func TestCheckFileRejectsOtherEncodings(t *testing.T) {
	for text, want := range map[string]string{
		"\xff\xfeA\x00=\x00": "UTF-16",
		"B=1\nA=secret\xe9":  "line 2",
		"# caf\xe9\nA=1":     "<nil>",
	} {
		_, err := CheckFile("web.env", text)
		if got := fmt.Sprint(err); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("%q: got %s, want %q", text, got, want)
		}
	}
}

func TestCheckFileWithAValueOfSeveralLines(t *testing.T) {
	const text = "PEM='one\nexport two='\nexport A=1\n"
	for newline, want := range map[string][]string{
		"\n":   {"web.env, line 3: " + hasExport},
		"\r\n": {"web.env, line 1: " + keepsReturn, "web.env, line 3: " + hasExport},
	} {
		if got, err := CheckFile("web.env", strings.ReplaceAll(text, "\n", newline)); err != nil || !slices.Equal(got, want) {
			t.Errorf("%q: got %q, %v", newline, got, err)
		}
	}
}

func TestCheckFileGroupsLines(t *testing.T) {
	got, err := CheckFile("web.env", strings.Repeat("export A=1\n", maxListed+2))
	if err != nil || len(got) != 1 || !strings.Contains(got[0], "9, 10 and 2 more") {
		t.Errorf("got %q, %v", got, err)
	}
}
