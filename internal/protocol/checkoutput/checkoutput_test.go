package checkoutput

import (
	"slices"
	"strings"
	"testing"
)

func TestNoisyStreamDoesNotHideTheOther(t *testing.T) {
	noise := strings.Repeat("noise\n", 50_000)
	evidence := Format("heading", "first\n"+noise+"1 failed", noise+"cause\n")
	if len(evidence) > 60<<10 || !strings.HasPrefix(string(evidence), "heading\nfirst\n") {
		t.Errorf("%d bytes start with %.20q", len(evidence), evidence)
	}
	tail := Tail(evidence)
	if len(tail) != 2*tailLines+3 {
		t.Errorf("the tail has %d lines", len(tail))
	}
	got := slices.Compact(tail)
	if want := []string{omitted, "noise", "1 failed", stderrMark, omitted, "noise", "cause"}; !slices.Equal(got, want) {
		t.Errorf("got %q, want %q", got, want)
	}
}

func TestShortenCutsNoSecret(t *testing.T) {
	const secret = "OPEN SESAME"
	for _, separator := range []string{"\n", "\r\n", "\r", " "} {
		for limit := 100; limit < 200; limit++ {
			got := Shorten(strings.Repeat(secret+separator, 100), limit)
			if len(got) > limit || strings.TrimSpace(strings.ReplaceAll(got, secret, "")) != omitted {
				t.Fatalf("limit %d: %q", limit, got)
			}
		}
	}
}
