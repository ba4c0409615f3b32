package terminal

import (
	"strings"
	"testing"
)

func TestFit(t *testing.T) {
	long := strings.Repeat("x", 50)
	for name, c := range map[string]struct {
		block string
		rows  int
		want  string
	}{
		"enough rows":          {"a||b", 3, "a||b"},
		"empty lines go first": {"a||b||c", 3, "a|b|c"},
		"the rest is counted":  {"a||b|c|d", 3, "a|b|... 2 more lines in a taller window"},
		"no part of a command": {"a|" + long + long, 3, "a|... 1 more line in a taller window"},
		"one row":              {"a|b", 1, "a"},
		"a long first line":    {long + long + "|b", 2, strings.Repeat("x", 80)},
		"wide characters":      {strings.Repeat("日", 30), 1, strings.Repeat("日", 20)},
		"no row":               {"a", 0, ""},
	} {
		if got := strings.Join(fit(strings.Split(c.block, "|"), 40, c.rows), "|"); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
}
