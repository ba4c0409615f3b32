package envflags

import (
	"maps"
	"strings"
	"testing"
)

func TestDotenvValues(t *testing.T) {
	for line, want := range map[string]string{
		"A=1":                         "1",
		"  export\tA = two words  ":   "two words",
		"A=":                          "",
		"A= # none":                   "",
		"A=#fff":                      "#fff",
		"A=b#c # comment":             "b#c",
		`A=C:\new $HOME it's "x"==`:   `C:\new $HOME it's "x"==`,
		`A=" a\n\"b\" \$\\ \d" # c`:   " a\n\"b\" $\\ \\d",
		`A='\n # it'\''s'`:            `\n # it's`,
		"A=\"one\n\n# two\nC=three\"": "one\n\n# two\nC=three",
		`A='Let\'s go' # it's`:        "Let's go",
		`A='C:\'`:                     `C:\`,
		"A=old\nA=new":                "new",
	} {
		for _, newline := range []string{"\n", "\r\n", "\r"} {
			text := strings.ReplaceAll("# it's a comment\n\n; another\n"+line+"\nB='last'", "\n", newline)
			got, err := ParseDotenv(text)
			if !maps.Equal(got, map[string]string{"A": want, "B": "last"}) {
				t.Errorf("%q: got %q, %v", text, got, err)
			}
		}
		if got := ParseFile(Line("A", want)); len(got) != 1 || got["A"].Value != want {
			t.Errorf("%q was written as %v", want, got)
		}
	}
}

func TestDotenvErrorsQuoteNothing(t *testing.T) {
	for _, line := range []string{"secret", "A: secret", "a-b=secret", "1A=secret", `A="secret`, "A='secret' x", "A=“secret”", "A=secret\x00", "A=secret\xff", "A=" + strings.Repeat("secret", maxValue/5)} {
		_, err := ParseDotenv("OK='1\n2'\n" + line)
		if err == nil || !strings.HasPrefix(err.Error(), "line 3: ") || strings.Contains(err.Error(), "secret") {
			t.Errorf("%.20q: got %v", line, err)
		}
	}
}
