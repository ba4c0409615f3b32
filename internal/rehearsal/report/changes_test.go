package report

import (
	"slices"
	"strings"
	"testing"
	"unicode/utf8"
)

func changeOf(p Pair) Change {
	c := NewChanges()
	c.Compare("/", "", p, func() Pair { return p })
	return append(c.List(), Change{})[0]
}

func TestLongLineIsShownAroundItsChange(t *testing.T) {
	text := strings.Repeat("größer ", 300)
	got := changeOf(Pair{Stable: []string{text + "old " + text}, Canary: []string{text + "new " + text}}).Added[0]
	if !strings.Contains(got, "größer new größer") || len(got) > 2*maxLineLength || !utf8.ValidString(got) {
		t.Errorf("got %q", got)
	}
}

func TestMovedAndTruncatedLinesAreNoChange(t *testing.T) {
	got := changeOf(Pair{Stable: []string{"a", "b", "c", "d"}, Canary: []string{"new", "b", "a", "c"}, Partial: true})
	if len(got.Lost) > 0 || !slices.Equal(got.Added, []string{"new"}) {
		t.Errorf("got %+v", got)
	}
}
