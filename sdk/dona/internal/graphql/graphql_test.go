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
)

const failure = `{"errors":[{"message":"permission denied"}],"data":null}`

// inspect passes a body to a Response in small parts.
func inspect(t *testing.T, status int, contentType, encoding string, body []byte) bool {
	var r Response
	r.Begin(&http.Response{StatusCode: status, Header: http.Header{"Content-Type": {contentType}, "Content-Encoding": {encoding}}})
	for part := range slices.Chunk(body, 7) {
		r.Add(part)
	}
	if len(r.prefix) > MaxPrefix {
		t.Errorf("%d bytes were copied", len(r.prefix))
	}
	found := r.HasErrors()
	r.Add(body)
	if r.prefix != nil {
		t.Error("the body was kept")
	}
	return found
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
		`{` + padding(MaxPrefix/2) + `,"errors":[{}]}`:                                 true,
		`{"errors":[{}],` + padding(4*MaxPrefix) + `}`:                                 true,
		`{` + padding(MaxPrefix) + `,"errors":[{}]}`:                                   false,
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
		if got := inspect(t, http.StatusOK, "application/json", "", []byte(body)); got != want {
			t.Errorf("%.80s: got %t", body, got)
		}
		if got := inspect(t, http.StatusOK, "application/json", "gzip", compress(t, body)); got != want {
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
		if got := inspect(t, c.status, c.contentType, c.encoding, []byte(failure)); got != c.want {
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

func TestPreferGzip(t *testing.T) {
	for accepted, want := range map[string]string{
		"gzip, deflate, br, zstd": "gzip", "br;q=1.0, GZIP; q=0.5": "gzip", "br, gzip;q=0": "br, gzip;q=0", "br": "br", "": "",
	} {
		header := http.Header{"Accept-Encoding": {accepted}}
		PreferGzip(header)
		if got := header.Get("Accept-Encoding"); got != want {
			t.Errorf("%q became %q, want %q", accepted, got, want)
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
