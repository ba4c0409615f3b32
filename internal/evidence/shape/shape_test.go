package shape

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// sum adds up documents that are separated by "|".
func sum(t testing.TB, documents string, client uint32) *Shape {
	all := &Shape{}
	for document := range strings.SplitSeq(documents, "|") {
		s, _ := Parse([]byte(document), true)
		if s == nil {
			t.Fatalf("invalid: %.200s", document)
		}
		all.Add(s, client)
	}
	return all
}

func describe(t testing.TB, changes []Change) string {
	var lines []string
	for _, c := range changes {
		if !IsValid(c.ShapeChange) {
			t.Errorf("a host would reject %v", c.ShapeChange)
		}
		lines = append(lines, Describe(c.ShapeChange, "v2", "v1"))
	}
	return strings.Join(lines, "\n")
}

func TestLostFields(t *testing.T) {
	for _, c := range [][3]string{
		{`{"items":[{"customer_id":7}]}`, `{"items":[{"customerId":7}]}`, "items[].customer_id is missing on v2; it is a number on v1"},
		{`{"items":[{"price":1.35},{}]}`, `{"items":[{"price":"1.35"}]}`, "items[].price is a string on v2; it is a number on v1"},
		{`["a"]`, `[{"name":"a"}]`, "[] is an object on v2; it is a string on v1"},
		{`{"items":[{"id":1}],"page":2}`, `{"items":[],"page":2}`, "items is an empty list on v2; it has items on v1"},
		{`[{"id":1}]`, `{"0":{"id":1}}`, "the response is an object on v2; it is a list on v1"},
		{`{"id":1}`, `null`, "the response is null on v2; it is an object on v1"},
		{`{"data":{"kiln":{"id":1}}}`, `{"data":{"kiln":null}}`, "data.kiln is null on v2; it is an object on v1"},
		{`{"17":{"total":1}}`, `{"18":{}}`, "*.total is missing on v2; it is a number on v1"},
		{`{"owner":null}|{"owner":{"id":1}}`, `{"owner":{}}`, "owner.id is missing on v2; it is a number on v1"},
		{`{"id":1,"errors":[]}`, `{"id":1,"errors":[{}]}`, "errors is a list with items on v2; it is empty or missing on v1"},
	} {
		after := sum(t, c[1], 1)
		changes := Compare(sum(t, c[0], Anybody), after)
		if got := describe(t, changes); got != c[2] {
			t.Errorf("%s to %s: got %q", c[0], c[1], got)
		} else if has, lacks := changes[0].In(after); has || !lacks {
			t.Errorf("%s: has %t, lacks %t", c[1], has, lacks)
		}
	}
}

func TestOrdinaryKeysAreFields(t *testing.T) {
	for _, c := range []struct{ before, after, parent, key string }{
		{`{"@id":"/a","hydra:member":[{"id":1}],"hydra:totalItems":1}`, `{"@id":"/a","member":[{"id":1}],"hydra:totalItems":1}`, "", "hydra:member"},
		{`{"hydra:member":[],"hydra:totalItems":0}`, `{"hydra:member":[],"hydra:totalItems":"0"}`, "", "hydra:totalItems"},
		{`{"name":"a","sha256":"b"}`, `{"name":"a","sha512":"b"}`, "", "sha256"},
		{`{"file":{"name":"a","sha256":"b"}}`, `{"file":{"name":"a"}}`, "file.", "sha256"},
		{`{"id":1,"gr\u00f6\u00dfe":2}`, `{"id":1}`, "", "größe"},
		{`{"name":"a","größe":2}`, `{"name":"a","größe":null}`, "", "größe"},
		{`{"@odata.count":1,"value":[]}`, `{"value":[]}`, "", "@odata.count"},
		{`[{"iso_3166_1":"DE","name":"a"}]`, `[{"name":"a"}]`, "[].", "iso_3166_1"},
		{`[{"First Name":"a","2fa":true}]`, `[{"First Name":"a"}]`, "[].", "2fa"},
		{`{"id":1,"名前":"a"}`, `{"id":1}`, "", "名前"},
		{`{"iban":"DE1","bic":"X","holder":"a"}`, `{"iban":"DE1","holder":"a"}`, "", "bic"},
		{`{"bic":"X"}`, `{"BIC":"X"}`, "", "bic"},
		{`{"account":{"iban":"DE1","bic":"X","holder":"a"}}|{"account":{"iban":"DE1","bic":"X","holder":"a","memo":"b"}}`,
			`{"account":{"iban":"DE1","holder":"a"}}`, "account.", "bic"},
	} {
		changes := Compare(sum(t, c.before, Anybody), sum(t, c.after, 1))
		got := describe(t, changes)
		if len(changes) != 1 || changes[0].Field != c.parent+classify.PrivateKey(c.key) {
			t.Errorf("%s to %s: got %q", c.before, c.after, got)
			continue
		}
		field := c.parent + c.key
		isAccepted := classify.IsField(field) && IsAccepted([]string{"shape:/a " + field}, changes[0].ShapeChange, "GET /a")
		if !isAccepted && !strings.Contains(c.key, ".") {
			t.Errorf("%s cannot be accepted under its name", field)
		}
	}
}

// Service files have accepted these names.
func TestIrregularKeysKeepTheirSharedName(t *testing.T) {
	for _, c := range [][3]string{
		{`{"hydra:member":[{"price":1}]}`, `{"hydra:member":[{}]}`, "*[].price is missing on v2; it is a number on v1"},
		{`{"name":"a","größe":1}`, `{"name":"a","größe":"1"}`, "* is a string on v2; it is a number on v1"},
	} {
		if got := describe(t, Compare(sum(t, c[0], 1), sum(t, c[1], 1))); got != c[2] {
			t.Errorf("%s to %s: got %q", c[0], c[1], got)
		}
	}
}

func TestDictionaryIsNoRecord(t *testing.T) {
	for _, format := range []string{`"label.%c%c":"a",`, `"%c%c":"a",`} {
		var entries string
		for i := range 100 {
			entries += fmt.Sprintf(format, 'a'+i/26, 'a'+i%26)
		}
		before := sum(t, `{"texts":{"zz":"a","z:z":"a",`+entries+`"zzz":"a"},"total":1}`, 1)
		after := sum(t, `{"texts":{`+entries+`"zzz":"a"}}`, 1)
		if got := describe(t, Compare(before, after)); got != "total is missing on v2; it is a number on v1" {
			t.Errorf("%s: got %q", format, got)
		}
	}
}

func TestHealthyChanges(t *testing.T) {
	for name, c := range map[string][2]string{
		"added and reordered": {`{"id":1,"name":"a"}`, " {\r\n\t\"name\" : \"b\\\"}\" , \"new\" : [ ] , \"id\" : -2.5e3 } "},
		"omitted null":        {`{"id":1,"note":null}`, `{"id":1}`},
		"sometimes null":      {`{"note":"a"}|{"note":null}`, `{}`},
		"optional in a list":  {`[{"id":1,"note":"a"},{"id":2}]`, `[{"id":3}]`},
		"optional at first":   {`{"id":1}|{"id":1,"note":"a"}`, `{"id":3}`},
		"optional on v2":      {`{"id":1,"note":"a"}`, `{"id":3}|{"id":1,"note":"a"}|{"id":3}`},
		"sometimes empty":     {`{"items":[{"id":1}]}|{"items":[]}`, `{"items":[]}`},
		"two types":           {`{"value":1}|{"value":"a"}`, `{"value":"b"}`},
		"IDs as keys":         {`{"stock":{"17":1,"a@example.com":2,"sku-1234":3}}`, `{"stock":{}}`},
		"names as keys":       {`{"users":{"ann":{"id":1},"bob":{"id":2}}}`, `{"users":{"kim":{"id":3}}}`},
		"one name as a key":   {`{"score":{"ann":1}}`, `{"score":{"kim":1}}`},
		"another encoder":     {`{"id":1,"gr\u00f6\u00dfe":"a","a\/b":"c"}`, `{"id":1,"größe":"a","a/b":"c"}`},
		"counters":            {`{"hits":{"home":9,"faq":2,"imprint":1}}`, `{"hits":{"home":1,"faq":1}}`},
		"counters by route":   {`{"up":true,"/":9,"GET /cart":2}`, `{"up":true,"/":1}`},
		"rooms in memory":     {`{"rooms":{"lobby":{},"café":{}}}`, `{"rooms":{"lobby":{}}}`},
		"a cache in memory":   {`{"cache":{"user:ann":{},"page:home":"a"}}`, `{"cache":{}}`},
		"users come and go":   {`{"seen":{"ann":"a","bob":"a"}}|{"seen":{"ann":"a","bob":"a","kim":"a","lee":"a","pat":"a"}}`, `{"seen":{"ann":"a"}}`},
		"host names":          {`{"ok":true,"blue.internal":{}}`, `{"ok":true,"green.internal":{}}`},
		"process IDs":         {`{"ok":true,"worker-471":{},"pid4711":{}}`, `{"ok":true,"worker-502":{}}`},
		"dates":               {`[{"name":"a","2026-03-01":1}]`, `[{"name":"a","2026-03-02":1}]`},
		"hashes":              {`{"ok":true,"3f9a1c":{}}`, `{"ok":true}`},
		"a build's files":     {`{"main.js":"a","old.css":"b"}`, `{"main.js":"a"}`},
		"fixed errors":        {`{"error":"a","errors":[{"code":1}],"warnings":["a"]}`, `{"errors":[]}`},
	} {
		if got := describe(t, Compare(sum(t, c[0], 1), sum(t, c[1], 1))); got != "" {
			t.Errorf("%s: %s", name, got)
		}
	}
}

func TestPrivateKeysAreNotNamed(t *testing.T) {
	for _, c := range []struct {
		document string
		client   uint32
		named    bool
	}{
		{`{"name":"a","quokka":1}`, 1, false},
		{`{"name":"a","quokka":1}`, Anybody, true},
		{`[{"quokka":1},{"quokka":1}]`, 1, false},
		{`{"quokka":1}`, Anybody, false},
		{`{"users":{"quokka":{"age":1},"admin":{"age":1}}}`, Anybody, false},
		{`{"balance":{"quokka":1}}`, Anybody, false},
		{`{"name":"a","quokka@example.com":1}`, Anybody, false},
		{`{"name":"a","quokkaXZWQRTP":1}`, Anybody, false},
	} {
		got := describe(t, Compare(sum(t, c.document, c.client), sum(t, strings.ReplaceAll(c.document, "1", "true"), 1)))
		if got == "" || strings.Contains(got, "quokka") != c.named {
			t.Errorf("%s for client %d: %q", c.document, c.client, got)
		}
	}
}

func TestAccepting(t *testing.T) {
	change := Compare(sum(t, `{"items":[{"quokka":1}]}`, 1), sum(t, `{"items":[{}]}`, 1))[0].ShapeChange
	for entry, want := range map[string]bool{
		Difference(change, "GET /api/orders"):  true,
		"shape:GET /api/orders items[].quokka": true,
		"shape:/api/** items[].quokka":         true,
		"shape:GET /api/orders":                true,
		"shape:GET /api/orders items[].price":  false,
		"shape:GET /api/orders items":          false,
		"shape:GET /api/users items[].quokka":  false,
		"media-type:GET /api/orders":           false,
		"empty":                                false,
	} {
		if got := IsAccepted([]string{entry}, change, "GET /api/orders?#00000001"); got != want {
			t.Errorf("%s: got %t", entry, got)
		}
	}
	if !IsAccepted([]string{"empty:GET /"}, &donav1.ShapeChange{Field: "[]", After: missing}, "GET /") {
		t.Error("an empty list that the rehearsal has found must be accepted again")
	}
}

func TestKinds(t *testing.T) {
	of := func(kinds ...Kind) *Shape {
		all := &Shape{}
		for _, kind := range kinds {
			all.Add(OfKind(kind), 1)
		}
		return all
	}
	for name, c := range map[string]struct {
		before, after *Shape
		caller        Caller
		isWrite, lost bool
	}{
		"installer":            {of(JSON), Of("text/html", []byte("\n<html>"), false), OwnPage, false, true},
		"stray output":         {of(JSON), Of("application/json", []byte("Notice: {}"), true), OwnPage, false, true},
		"corrected media type": {Of("text/html", []byte("{}"), true), of(JSON), Program, false, false},
		"no body":              {of(JSON), of(Empty), Program, true, true},
		"no body for a page":   {of(JSON), of(Empty), OwnPage, true, false},
		"new body":             {of(Empty), Of("text/html", []byte("ok"), true), Program, true, false},
		"rejected logins":      {of(Redirect, HTML), of(HTML, HTML), Browser, true, true},
		"no mistakes":          {of(Redirect, HTML, HTML), of(Redirect), Browser, true, false},
		"one success":          {of(Redirect), of(HTML, Redirect, HTML), Browser, true, false},
		"form becomes an API":  {of(Redirect), of(JSON), OwnPage, true, false},
		"source code":          {of(HTML), OfMediaType("application/x-php"), Browser, false, true},
	} {
		if got := describe(t, CompareKinds(c.before, c.after, c.caller, c.isWrite)); (got != "") != c.lost {
			t.Errorf("%s: %q", name, got)
		}
	}
}

func TestLimitsLoseNoField(t *testing.T) {
	var keys []string
	for i := range 26 * 26 {
		keys = append(keys, fmt.Sprintf(`"%c%c":1`, 'a'+i/26, 'a'+i%26))
	}
	wide := sum(t, `[{`+strings.Join(keys, ",")+`}]`, 1)
	slices.Reverse(keys)
	reversed := sum(t, `[{`+strings.Join(keys, ",")+`}]`, 1)
	if got := describe(t, Compare(wide, reversed)); got != "" || len(wide.fields) > maxFields {
		t.Errorf("%d fields: %s", len(wide.fields), got)
	}
	if n := len(Compare(wide, sum(t, `[{}]`, 1))); n != MaxChanges {
		t.Errorf("%d changes", n)
	}
	deep := func(depth int, value string) *Shape {
		return sum(t, strings.Repeat(`{"shipping_address_line":`, depth)+value+strings.Repeat("}", depth), 1)
	}
	if describe(t, Compare(deep(maxDepth, "1"), deep(maxDepth, "null"))) == "" || len(deep(9000, "1").fields) != maxDepth+1 {
		t.Error("the depth is not limited to", maxDepth)
	}
}

// FuzzParse requires that neither formatting nor cutting off a document changes a field that has one type.
func FuzzParse(f *testing.F) {
	f.Add([]byte(`{"items":[{"id":1,"tags":["a\"]"],"owner":{"7":null}},{"id":2,"tags":[]}],"errors":[],"next":true}`), uint(40))
	f.Add([]byte(`[[[],[1e9]],{"":{"$a":false}}]`), uint(5))
	f.Add([]byte(`{"data":{"name":"a"}} x`), uint(11))
	f.Fuzz(func(t *testing.T, document []byte, length uint) {
		prefix, _ := Parse(document[:min(length, uint(len(document)))], false)
		whole, _ := Parse(document, true)
		var indented bytes.Buffer
		if whole == nil || json.Indent(&indented, document, "", "\t") != nil {
			return
		}
		formatted, _ := Parse(indented.Bytes(), true)
		if !slices.Equal(whole.fields, formatted.fields) {
			t.Errorf("formatting changes %v to %v", whole.fields, formatted.fields)
		}
		describe(t, Compare(whole, sum(t, `{}|[{}]`, 1)))
		if prefix == nil {
			return
		}
		for _, c := range Compare(whole, prefix) {
			if c.Field != "errors" { // the key may be repeated
				t.Errorf("the first %d bytes differ: %v", length, c.ShapeChange)
			}
		}
	})
}

func BenchmarkParse(b *testing.B) {
	document := []byte(`{"items":[` + strings.Repeat(`{"id":17,"name":"A product's name","price":1.35,"tags":["a","b"]},`, 100) + `{}]}`)
	b.Run("shape", func(b *testing.B) {
		for b.Loop() {
			Parse(document, true)
		}
	})
	b.Run("json.Unmarshal", func(b *testing.B) {
		for b.Loop() {
			if err := json.Unmarshal(document, new(any)); err != nil {
				b.Fatal(err)
			}
		}
	})
}
