package render

import (
	"slices"
	"testing"
)

func TestTableAlignsByCells(t *testing.T) {
	var rows table
	rows.add("NAME", "N")
	rows.add("日本語", "1")
	rows.add("cafe\u0301", "2")
	want := []string{"NAME    N", "日本語  1", "cafe\u0301    2"}
	if got := rows.lines(Style{}); !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}
