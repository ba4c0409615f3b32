package host_test

import (
	"io"
	"net/http"
	"strings"
	"testing"
)

const listServices = "/dona.v1.ControlPlane/ListServices"

// post sends an empty JSON object with one extra header.
func post(t *testing.T, url, header, value string) (code int, body string) {
	t.Helper()
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, url, strings.NewReader("{}"))
	check(t, err)
	req.Close, req.Header = true, http.Header{"Content-Type": {"application/json"}, header: {value}}
	req.Host = req.Header.Get("Host")
	resp, err := http.DefaultClient.Do(req)
	check(t, err)
	defer func() { _ = resp.Body.Close() }()
	text, err := io.ReadAll(resp.Body)
	check(t, err)
	return resp.StatusCode, string(text)
}

func TestHostAndOriginChecks(t *testing.T) {
	t.Parallel()
	r := start(t, map[string]string{"http-ops-listen": "127.0.0.1:0", "http-allowed-hosts": "Dona.example"})
	// An accepted extraction fails for lack of an Idempotency-Key.
	for url, accepted := range map[string]int{r.http + listServices: 200, r.http + "/v1/extractions": 400, r.ops + "/v1/extractions": 400} {
		address, _, _ := strings.Cut(url, "/")
		for header, want := range map[string]int{
			"Host localhost:1": accepted, "Host [::1]:1": accepted, "Host dona.EXAMPLE:8443": accepted,
			"Host other.example": 421, "Host 127.0.0.1.other.example": 421, "Host localhost.other.example": 421,
			"Origin http://" + address: accepted, "Origin https://dona.example": accepted,
			"Origin http://other.example": 403, "Origin http://127.0.0.1:1": 403, "Origin null": 403,
		} {
			name, value, _ := strings.Cut(header, " ")
			if code, body := post(t, "http://"+url, name, value); code != want || want != accepted && !strings.Contains(body, name) {
				t.Errorf("%s with %s: %d %s, want %d", url, header, code, body, want)
			}
		}
	}
	scrape, err := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://"+r.ops+"/metrics", nil)
	check(t, err)
	scrape.Close, scrape.Host = true, "node.example"
	resp, err := http.DefaultClient.Do(scrape)
	check(t, err)
	if check(t, resp.Body.Close()); resp.StatusCode != http.StatusOK {
		t.Errorf("a scrape by machine name returned %d", resp.StatusCode)
	}
	if code, _ := post(t, "http://"+r.ops+listServices, "Accept", "*/*"); code != http.StatusNotFound {
		t.Errorf("an RPC on the ops listener returned %d", code)
	}
}
