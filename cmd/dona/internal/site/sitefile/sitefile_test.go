package sitefile

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

func TestRead(t *testing.T) {
	const canonical = "a.test\nb.test blog\nc.test -\n"
	var tooMany strings.Builder
	for i := range MaxNames + 1 {
		fmt.Fprintf(&tooMany, "n%d.test\n", i)
	}
	for text, want := range map[string]string{
		canonical: canonical,
		"\ufeff# Sites\r\n\r\nC.test. -\r\n\tb.test\tblog  # mine\r\na.test": canonical,
		"a.test\nA.test web\n": "sites:2: a.test is listed twice",
		"a.test web more\n":    "sites:1: expected NAME or NAME SERVICE",
		"https://a.test\n":     "sites:1: the name must be a DNS name",
		"a.test We/b\n":        "sites:1: the service",
		tooMany.String():       "the limit is 1000 names",
	} {
		path := filepath.Join(t.TempDir(), "sites")
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		sites, err := Read(path)
		matches := sites.String() == want
		if err != nil {
			matches = strings.Contains(err.Error(), want)
		}
		if !matches {
			t.Errorf("%.60q: got %q, %v; want %q", text, sites, err, want)
		}
	}
}
