package notify

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestCauseOfARejection(t *testing.T) {
	req := httptest.NewRequest(http.MethodPost, "https://hooks.example.com/services/T01/s3cr%65t?sig=abc-def", nil)
	req.Header.Set("Authorization", "Bearer hunter2")
	for body, want := range map[string]string{
		"channel_not_found\n":             "channel_not_found",
		"no hook /T01/s3cret?sig=abc-def": "no hook /***/***?***=***-***",
		"bad token HUNTER2":               "bad token ***",
		"<html>Not found</html>":          "",
	} {
		if got := causeOf([]byte(body), req); got != want {
			t.Errorf("%q: got %q, want %q", body, got, want)
		}
	}
}
