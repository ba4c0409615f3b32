package graphql

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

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

func TestOperationInURL(t *testing.T) {
	for _, c := range []struct{ query, body, others string }{
		{"query=query+Order%28%24id%3A+Int%29+%7B%0A++a%0A%7D&variables=%7B%22id%22%3A7%7D", `{"operationName":"Order"}`, ""},
		{"site=a&query=%7B+tags+%7D&page=2", `{ tags }`, "site=a&page=2"},
		{`extensions={"persistedQuery":{"sha256Hash":"ab12"}}`, `{"extensions":{"persistedQuery":{"sha256Hash":"ab12"}}}`, ""},
		{"documentId=sha256:ab12", `{"documentId":"sha256:ab12"}`, ""},
		{"operationName=A&extensions={&query=%zz", `{"operationName":"A"}`, ""},
		{"query=shoes&variables=1", "", "query=shoes&variables=1"},
	} {
		name, hash, others := OperationInURL(httptest.NewRequest(http.MethodGet, "/graphql?"+c.query, nil))
		if wantName, wantHash := Operation([]byte(c.body)); name != wantName || hash != wantHash || others != c.others {
			t.Errorf("%s: got %q, %x and %q", c.query, name, hash, others)
		}
	}
}
