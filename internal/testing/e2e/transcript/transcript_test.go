package transcript

import (
	"fmt"
	"strings"
	"testing"
)

func TestMatches(t *testing.T) {
	const shown = "v2 is live, after 27 s  [ok]\n  3 of 16 requests failed (500) on 2 pages\n...\nsteps [x] 50 %\n"
	for got, want := range map[string]bool{
		"v2 is live, after 2 min 8 s [ok] 1 of 1 request failed\n(500) on 2 pages, and more\nsteps [x] 50 %": true,
		"v3 is live, after 27 s [ok] 3 of 16 requests failed (500) on 2 pages steps [x] 50 %":                false,
		"v2 is live, after 27 s [notice] 3 of 16 requests failed (500) on 2 pages steps [x] 50 %":            false,
		"v2 is live, after 27 s [ok] 3 of 16 requests failed (502) on 2 pages steps [x] 50 %":                false,
		"v2 is live, after 27 s [ok] 3 of 16 requests failed (500) on 3 pages steps [x] 50 %":                false,
		"v2 is live, after 27 s [ok] 3 of 16 requests failed (500) on 2 pages steps [x] 25 %":                false,
		"v2 is live, after 27 s [ok] 3 of 16 requests failed (500) on 2 pages steps [x] 50 % and more":       false,
		"": false,
	} {
		if matches(shown, got) != want {
			t.Errorf("want %t for %q", want, got)
		}
	}
}

func TestScreen(t *testing.T) {
	const output = "kept\r\nworking\r\x1b[Kone\r\ntwo\r\n\x1b[2A\x1b[Jdone\r\n"
	if got := Screen(output); got != "kept\ndone\n" {
		t.Errorf("got %q", got)
	}
}

func TestScreenCountsTheRowsOfAWrappedLine(t *testing.T) {
	for length, rows := range map[int]int{0: 1, 99: 1, 100: 1, 101: 2, 200: 2, 201: 3} {
		line := strings.Repeat("é", length)
		redraw := fmt.Sprintf("\x1b[%[1]dA\x1b[C\x1b[J\r\x1b[2K\x1b[%[1]dB\x1b[%[1]dA\x1b[J", rows)
		got := Screen("kept\r\n" + line + "\r\n" + redraw + line + "\r\n")
		if got != "kept\n"+line+"\n" {
			t.Errorf("after redrawing a line of %d characters, got %q", length, got)
		}
	}
}
