package tokenfile

import "testing"

func TestParse(t *testing.T) {
	for text, want := range map[string]string{
		"":             "",
		"dona_1_a\r\n": "dona_1_a",
		"token    dona_1_a\nid       1\nexpires  2030-01-01T00:00:00Z\n": "dona_1_a",
		"id       1\n": "id       1",
	} {
		if got := Parse(text); got != want {
			t.Errorf("Parse(%q) = %q, want %q", text, got, want)
		}
	}
}
