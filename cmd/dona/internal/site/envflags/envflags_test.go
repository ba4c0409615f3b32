package envflags

import (
	"fmt"
	"slices"
	"testing"

	"github.com/spf13/pflag"
)

func TestSplitReversesJoin(t *testing.T) {
	words := []string{"--a", "a b", "", `it's "x"`, `\n\`, "$HOME `id`", "%i", "#é"}
	if got, err := Split("\t" + Join(words) + "\r\n"); err != nil || !slices.Equal(got, words) {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestCommandLineWins(t *testing.T) {
	for text, want := range map[string]string{
		"":                            "mine [x] false [arg]",
		"--name theirs --list a --on": "mine [x] true [arg]",
		"--unknown":                   "unknown flag: --unknown",
		"--on stray":                  `"stray" is not a flag`,
		"--name 'open":                "a quote is not closed, or the last character is a backslash",
	} {
		flags := pflag.NewFlagSet("", pflag.ContinueOnError)
		name, list, on := flags.String("name", "", ""), flags.StringSlice("list", nil, ""), flags.Bool("on", false, "")
		if err := flags.Parse([]string{"--name=mine", "--list=x", "arg"}); err != nil {
			t.Fatal(err)
		}
		err := Apply(flags, text)
		got := fmt.Sprintf("%s %v %t %v", *name, *list, *on, flags.Args())
		if err != nil {
			got = err.Error()
		}
		if got != want {
			t.Errorf("%q: got %s, want %s", text, got, want)
		}
	}
}
