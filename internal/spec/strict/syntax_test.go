package strict_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/strict"
)

func TestSyntax(t *testing.T) {
	for text, want := range map[string]string{
		"---\n# nothing\n---\na: 1\n---\n": "map[a:1]",
		"\xff\xfea\x00:\x00 \x001\x00":     "map[a:1]",
		"a: &a [1]\rb: *a\r":               "map[a:[1] b:[1]]",
		"x-a: &a {p: 1, q: 1}\nx-b: &b {<<: *a, q: 2, r: 2}\nc: {p: 3, <<: [*a, *b]}": "map[c:map[p:3 q:1 r:2]]",
		"x-a: {<<: {b: 1}}":                         "map[x-a:map[<<:map[b:1]]]",
		"x-a: &a {p: 1, p: 2}\nb: {<<: *a}":         "f:1:16: b.p: is specified twice",
		"a: &a 1\nb: {<<: *a}":                      "f:2:9: can merge only mappings",
		"a:\u00a01\nb: 1":                           "f:1:3: is not valid YAML: replace the no-break space",
		"a:\n\tb: 1":                                "f:2:1: is not valid YAML: indent with spaces",
		"a:\n  b: 1\n\n \tc: 1":                     "f:4:2: is not valid YAML: indent with spaces",
		"a: 1\nb:\n  c: '1'\n  d: '1'\n e: 1\nf: 1": "f:5:1: is not valid YAML",
		"a: 1\nb: caf\xe9\nc: 1":                    "f:2:7: is not valid YAML: invalid UTF-8",
		"a: 1\nb: *s3cret\nc: 1":                    "f:2:4: is not valid YAML: unknown anchor;",
		"a: 1\nb: [*.example]":                      "f:2:5: is not valid YAML: quote a value",
	} {
		var got any
		if err := strict.Read("f", []byte(text), func(root strict.Value) { got = root.Any() }); err != nil {
			got = err
		}
		if !strings.HasPrefix(fmt.Sprint(got), want) {
			t.Errorf("%q: %v; want %s", text, got, want)
		}
	}
}
