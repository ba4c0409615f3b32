package shape

import (
	"reflect"
	"strings"
	"testing"
)

// Hosts compare the shapes from callers of different releases, which must agree on what is JSON.
func TestValidity(t *testing.T) {
	nested := func(depth int) string { return strings.Repeat("[", depth) + strings.Repeat("]", depth) }
	for _, c := range []struct {
		documents         []string
		asWhole, asPrefix bool
	}{
		{[]string{"{} \r\n", `{"a":1,"a":2}`, "{\"\xff\":\"\\ud800\"}", `1e999`, nested(10000)}, true, true},
		{[]string{`{`, `{"a`, `{"a"`, `{"a":`, `[1,`, `[tr`, `[-`, `["\u00`, `{"errors":[{`, `{} x`, `1 2`}, false, true},
		{[]string{``, ` `, `{tr`, `{1`, `{"a",`, `{"a"}`, `[1,]`, `[}`, `[01`, `{"errors":[}`, nested(10001)}, false, false},
	} {
		for _, document := range c.documents {
			whole, _ := Parse([]byte(document), true)
			prefix, _ := Parse([]byte(document), false)
			if (whole != nil) != c.asWhole || (prefix != nil) != c.asPrefix {
				t.Errorf("%.40q: valid as a whole %t, as a prefix %t", document, whole != nil, prefix != nil)
			}
		}
	}
}

func TestEquivalentPrefixes(t *testing.T) {
	for _, c := range [][2]string{
		{`{"id":1,"na`, `{"id":1`},
		{`{"id":1,"name":`, `{"id":1`},
		{`{"name":"`, `{"name":"a"`},
		{`{"id":-`, `{"id":1`},
		{`[tr`, `[true`},
		{`{"errors":[{`, `{"errors":[{}]`},
		{`{"n\u0061me":1}`, `{"name":1}`},
		{"{\"\xff\\ud800\":1}", "{\"\ufffd\ufffd\":1}"},
	} {
		got, _ := Parse([]byte(c[0]), false)
		want, _ := Parse([]byte(c[1]), false)
		if got == nil || !reflect.DeepEqual(got, want) {
			t.Errorf("%q: got %+v, want the shape of %q", c[0], got, c[1])
		}
	}
}
