package reqkind

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestMayHaveCredentials(t *testing.T) {
	for _, c := range []struct {
		query, header, value string
		want                 bool
	}{
		{"page=2", "User-Agent", "curl", false},
		{"", "Sec-Fetch-User", "?1", false},
		{"", "Cookie", "dona_sticky=1; ", false},
		{"", "Cookie", "dona_sticky=1; sid=2", true},
		{"", "Cookie", `state={"id": 1}`, true},
		{"", "Authorization", "Bearer 1", true},
		{"", "Private-Token", "1", true},
		{"", "X-Forwarded-User", "ann", true},
		{"page=2&access_token=1", "Accept", "*/*", true},
	} {
		req := httptest.NewRequest(http.MethodGet, "/admin?"+c.query, nil)
		req.Header.Set(c.header, c.value)
		if got := MayHaveCredentials(req); got != c.want {
			t.Errorf("?%s with %s: %s: got %t, want %t", c.query, c.header, c.value, got, c.want)
		}
	}
}
