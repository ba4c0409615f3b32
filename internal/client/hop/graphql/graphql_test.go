package graphql

import (
	"bytes"
	"compress/gzip"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/client/hop/inspect"
)

const failure = `{"errors":[{"message":"permission denied"}],"data":null}`

// findsErrors passes a body on in small parts.
func findsErrors(t *testing.T, status int, contentType, encoding string, body []byte) bool {
	var b inspect.Body
	resp := &http.Response{StatusCode: status, Header: http.Header{"Content-Type": {contentType}, "Content-Encoding": {encoding}}}
	b.Begin(resp)
	for part := range slices.Chunk(body, 7) {
		b.Add(part)
	}
	prefix, _ := b.Take()
	if len(prefix) > inspect.MaxPrefix {
		t.Errorf("%d bytes were copied", len(prefix))
	}
	b.Add(body)
	if rest, _ := b.Take(); rest != nil {
		t.Error("the body was kept")
	}
	return HasErrors(resp, prefix)
}

func compress(t *testing.T, text string) []byte {
	var buffer bytes.Buffer
	w := gzip.NewWriter(&buffer)
	if _, err := w.Write([]byte(text)); err != nil {
		t.Fatal(err)
	}
	if err := w.Close(); err != nil {
		t.Fatal(err)
	}
	return buffer.Bytes()
}

func TestErrorsInABody(t *testing.T) {
	padding := func(n int) string { return `"data":{"text":"` + strings.Repeat("x", n) + `"}` }
	for body, want := range map[string]bool{
		failure: true,
		" {\n \"data\": {\"a\": [1, {}]},\n \"errors\" : [\n {\"message\": \"m\"} ] }": true,
		`{"data":{"a":"}]\\"},"errors":[{}]}`:                                          true,
		`[{"data":{}},` + failure + `]`:                                                true,
		`{` + padding(inspect.MaxPrefix/2) + `,"errors":[{}]}`:                         true,
		`{"errors":[{}],` + padding(4*inspect.MaxPrefix) + `}`:                         true,
		`{` + padding(inspect.MaxPrefix) + `,"errors":[{}]}`:                           false,
		`{"data":{},"errors":[ ]}`:                                                     false,
		`{"data":{},"errors":null}`:                                                    false,
		`{"data":{"errors":[{"field":"name"}]}}`:                                       false,
		`[{"data":{"errors":[{}]}}]`:                                                   false,
		`{"data":"\",\"errors\":[{}]"}`:                                                false,
		`{"data":"errors","extensions":[{}]}`:                                          false,
		`{"errors":[`:                                                                  false,
		`{"errors":[{"message":"PersistedQueryNotFound"}]}`:                            false,
		`[{"errors":[{"message":"PersistedQueryNotFound"}]},` + failure + `]`:          true,
		`{"data":"\`: false,
		``:           false,
	} {
		if got := findsErrors(t, http.StatusOK, "application/json", "", []byte(body)); got != want {
			t.Errorf("%.80s: got %t", body, got)
		}
		if got := findsErrors(t, http.StatusOK, "application/json", "gzip", compress(t, body)); got != want {
			t.Errorf("%.80s with gzip: got %t", body, got)
		}
	}
}

func TestInspectedResponses(t *testing.T) {
	for _, c := range []struct {
		status                int
		contentType, encoding string
		want                  bool
	}{
		{200, "application/json; charset=utf-8", "identity", true},
		{200, "application/graphql-response+json", "", true},
		{400, "application/json", "", false},
		{200, "text/event-stream", "", false},
		{200, `multipart/mixed; boundary="-"`, "", false},
		{200, "application/json", "br", false},
		{200, "application/json", "gzip", false}, // corrupt
	} {
		if got := findsErrors(t, c.status, c.contentType, c.encoding, []byte(failure)); got != c.want {
			t.Errorf("%v: got %t", c, got)
		}
	}
}

func TestIsRequest(t *testing.T) {
	for _, c := range []struct {
		path, header, value string
		want                bool
	}{
		{"/graphql", "Accept", "*/*", true},
		{"/api/GraphQL/v2", "Accept", "*/*", true},
		{"/admin/graphql.json", "Accept", "*/*", true},
		{"/gql", "Accept", "*/*", true},
		{"/", "Accept", "application/graphql-response+json, application/json", true},
		{"/", "Content-Type", "application/graphql", true},
		{"/orders?next=/graphql", "Content-Type", "application/json", false},
	} {
		req := httptest.NewRequest(http.MethodPost, c.path, nil)
		req.Header.Set(c.header, c.value)
		if got := IsRequest(req); got != c.want {
			t.Errorf("%v: got %t", c, got)
		}
	}
}

// FuzzHasErrors requires that no prefix of a result without errors is reported.
func FuzzHasErrors(f *testing.F) {
	f.Add(`","errors":[{}],"a":"\`, uint(30))
	f.Fuzz(func(t *testing.T, text string, length uint) {
		document, err := json.Marshal(map[string]any{"data": map[string]any{text: []string{text}}, "errors": []string{}, "extensions": text})
		if err != nil {
			t.Fatal(err)
		}
		if prefix := document[:min(length, uint(len(document)))]; hasErrors(prefix) {
			t.Errorf("%s has errors", prefix)
		}
		hasErrors([]byte(text)) // it must not panic
	})
}

func TestIsCacheMiss(t *testing.T) {
	const miss = `{"errors":[{"message":"PersistedQueryNotFound"}]}`
	for body, want := range map[string]bool{
		miss: true,
		`{"errors":[{"message":"Unknown hash","extensions":{"code":"PERSISTED_QUERY_NOT_FOUND"`: true,
		`[{"data":{}},` + miss + `]`:     true,
		`[` + miss + `,` + failure + `]`: false,
		`{"errors":[{"message":"PersistedQueryNotFound","extensions":{"code":"PERSISTED_QUERY_NOT_IN_LIST"}}]}`: false,
		`{"data":{"log":` + miss + `}}`: false,
		failure:                         false,
		``:                              false,
	} {
		if got := IsCacheMiss([]byte(body)); got != want {
			t.Errorf("%s: got %t", body, got)
		}
	}
}
