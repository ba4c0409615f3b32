package recipes

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"regexp"
	"sync/atomic"
	"testing"
)

func TestVendorErrors(t *testing.T) {
	const amazon = "Amazon Managed Service for Prometheus"
	for _, c := range []struct {
		recipe     string
		status     int
		body, want string // verdict, whether it prevents a start, the time to wait, and detail
	}{
		{amazon, 200, `{"status":"success","warnings":["PromQL info: metric might not be a counter"],"data":{"resultType":"scalar","result":[1,"9"]}}`, "BREACH false"},
		{amazon, 403, `{"message":"The security token included in the request is expired"}`, "MISSING true .*token included in the request is expired"},
		{"CloudWatch", 400, `{"__type":"com.amazon.coral.availability#ThrottlingException","message":"Rate exceeded"}`, "MISSING false .*Rate exceeded"},
		{"New Relic", 200, `{"data":{"actor":null},"errors":[{"message":"NRDB query duration exceeded the set timeout"}]}`, "MISSING false .*timeout"},
		{"Loki", 400, "parse error at line 1, col 9: unexpected timeout\n", "MISSING true .*parse error at line 1"},
		{"Loki", 401, "the session has timed out", "MISSING true"},
		{"Datadog", 429, `{"errors":["Too many requests"]}`, "MISSING false 2m0s"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			w.Header().Set("X-RateLimit-Reset", "120")
			w.WriteHeader(c.status)
			fmt.Fprint(w, c.body)
		}))
		t.Cleanup(server.Close)
		r := start(t, c.recipe, server.URL, nil)
		m, err := r.provider.Evaluate(t.Context(), r.query.Provider, r.request("v2"))
		if got := fmt.Sprintln(m.Verdict, m.Invalid, m.RetryAfter, m.Detail, err); !regexp.MustCompile(c.want).MatchString(got) {
			t.Errorf("%s: got %q, want %q", c.recipe, got, c.want)
		}
	}
}

func TestTokenWithoutExpiryIsRenewedAfter403(t *testing.T) {
	var issued atomic.Int32
	mux := http.NewServeMux()
	mux.Handle("/", prometheusMock("/prometheus", headers("Authorization", "Bearer token-2")))
	mux.HandleFunc("/oauth/token", func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		fmt.Fprintf(w, `{"access_token": "token-%d"}`, issued.Add(1))
	})
	server := httptest.NewServer(mux)
	defer server.Close()
	r := start(t, "Prometheus behind OAuth2", server.URL, nil)
	r.expect("v-good", "MISSING 0 unauthorized")
	r.expect("v-good", "PASS")
}
