package graphql

import "testing"

func TestOperation(t *testing.T) {
	for _, c := range []struct {
		body, name string
		identified bool
	}{
		{`{"query":"query A { a } mutation B { b }","operationName":"B"}`, "B", true},
		{`{"operationName":null,"query":"fragment F on T { x }\n  mutation Add($n: ID) { add }"}`, "Add", true},
		{`{"query":"mutation { result: addTag(name: \"secret\") { id } }"}`, "addTag", true},
		{`query Tags { tags }`, "Tags", true},
		{`{ tags }`, "tags", true},
		{`{"extensions":{"persistedQuery":{"version":1,"sha256Hash":"ab12"}}}`, "", true},
		{`{"operationName":"<b>a@example.org"}`, "", true},
		{`[{"operationName":"A"},{"operationName":"B"}]`, "", false},
		{`{"query":`, "", false},
		{``, "", false},
	} {
		if name, hash := Operation([]byte(c.body)); name != c.name || (hash != 0) != c.identified {
			t.Errorf("%s: got %q and %x", c.body, name, hash)
		}
	}
}
