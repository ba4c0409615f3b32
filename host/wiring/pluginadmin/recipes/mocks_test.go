package recipes

import (
	"crypto/rand"
	"crypto/rsa"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/spec/querylint"
)

// A mock imitates a vendor's API. The canary's name in the query selects the response.
type mock struct {
	request    string // method and path
	param      string // the URL parameter with the query; empty = the query is in the body
	authorized func(r *http.Request, body string) bool
	values     string // a response; %v is the value of the last series
	empty      string // a response without data
	flawed     string // a response with status 200 that must not pass
	flaw       string // the start of the detail for it
}

func headers(pairs ...string) func(*http.Request, string) bool {
	return func(r *http.Request, _ string) bool {
		for pair := range slices.Chunk(pairs, 2) {
			if !slices.Equal(r.Header.Values(pair[0]), pair[1:]) {
				return false
			}
		}
		return true
	}
}

func signed(service string, pairs ...string) func(*http.Request, string) bool {
	return func(r *http.Request, body string) bool {
		return headers(pairs...)(r, body) && validSigV4(r, body, secret("aws-access-key"), secret("aws-secret-key"), "eu-west-1", service)
	}
}

func prometheusMock(path string, authorized func(*http.Request, string) bool) mock {
	return mock{"GET " + path + "/api/v1/query", "query", authorized,
		`{"status": "success", "data": {"resultType": "vector", "result": [{"metric": {}, "value": [1700000000, "%v"]}]}}`,
		`{"status": "success", "data": {"resultType": "vector", "result": []}}`,
		`{"status": "error", "errorType": "bad_data", "error": "parse error"}`, "bad body: the server reported bad_data"}
}

var mocks = map[string]mock{
	"Datadog": {"GET /api/v1/query", "query", headers("DD-API-KEY", secret("datadog-api-key"), "DD-APPLICATION-KEY", secret("datadog-app-key")),
		`{"status": "ok", "res_type": "time_series", "message": "", "series": [{"scope": "host:a", "pointlist": [[1700000000000.0, 0.0]]},
		  {"scope": "host:b", "pointlist": [[1700000000000.0, %v], [1700000020000.0, null]]}]}`,
		`{"status": "ok", "res_type": "time_series", "series": []}`,
		`{"status": "error", "error": "Error parsing query", "series": []}`, "error: the server reported: Error parsing query"},
	"New Relic": {"POST /graphql", "", headers("API-Key", secret("newrelic-user-key"), "Content-Type", "application/json"),
		`{"data": {"actor": {"account": {"nrql": {"results": [{"percent": %v}]}}}}}`,
		`{"data": {"actor": {"account": {"nrql": {"results": [{"percent": null}]}}}}}`,
		`{"data": {"actor": {"account": {"nrql": null}}}, "errors": [{"message": "NRQL Syntax Error", "path": ["actor", "account", "nrql"]}]}`,
		"error: the server reported: NRQL Syntax Error"},
	"Dynatrace": {"GET /api/v2/metrics/query", "metricSelector", headers("Authorization", secret("dynatrace-authorization")),
		`{"totalCount": 2, "nextPageKey": null, "result": [{"metricId": "m", "data": [{"dimensions": ["a"], "timestamps": [1, 2], "values": [0, 0]},
		  {"dimensions": ["b"], "timestamps": [1, 2], "values": [%v, null]}]}]}`,
		`{"totalCount": 0, "nextPageKey": null, "result": [{"metricId": "m", "data": []}]}`,
		`{"nextPageKey": null, "warnings": ["no such dimension"], "result": [{"data": [{"values": [0]}]}]}`, `require: $.warnings is ["no such dimension"]`},
	"Elasticsearch": {"POST /logs-shop/_search", "", func(r *http.Request, _ string) bool {
		user, password, _ := r.BasicAuth()
		return user == "dona" && password == secret("elastic-password")
	},
		`{"took": 3, "timed_out": false, "_shards": {"total": 5, "successful": 5, "failed": 0}, "hits": {"total": {"value": %v, "relation": "eq"}, "hits": []},
		  "aggregations": {"newest": {"value": 1.7e12, "value_as_string": "2023-11-14T22:13:20.000Z"}}}`,
		`{"took": 1, "timed_out": false, "_shards": {"total": 5, "successful": 5, "failed": 0}, "hits": {"total": {"value": 0, "relation": "eq"}, "hits": []},
		  "aggregations": {"newest": {"value": null}}}`,
		`{"took": 9, "timed_out": true, "_shards": {"total": 5, "successful": 1, "failed": 4}, "hits": {"total": {"value": 0, "relation": "eq"}, "hits": []}}`, "require"},
	"Loki": {"GET /loki/api/v1/query", "query", headers("X-Scope-OrgID", "shop"),
		`{"status": "success", "data": {"resultType": "vector", "result": [{"metric": {}, "value": [1700000000, "%v"]}], "stats": {}}}`,
		`{"status": "success", "data": {"resultType": "vector", "result": [], "stats": {}}}`,
		`{"status": "success", "warnings": ["limit reached"], "data": {"resultType": "vector", "result": []}}`, "require"},
	"Graphite": {"GET /render", "target", func(r *http.Request, _ string) bool { return r.FormValue("format") == "json" },
		`[{"target": "a", "datapoints": [[0.0, 1700000000], [null, 1700000060]]}, {"target": "b", "datapoints": [[%v, 1700000000], [null, 1700000060]]}]`,
		`[]`, `[{"target": "a", "datapoints": [[null, 1700000000]]}]`, "no data"},
	"CloudWatch": {"POST /", "", signed("monitoring", "Content-Type", "application/x-amz-json-1.0", "X-Amz-Target", "GraniteServiceVersion20100801.GetMetricData"),
		`{"Messages": [], "MetricDataResults": [{"Id": "q", "StatusCode": "Complete", "Timestamps": [1700000060, 1700000000], "Values": [0, %v]}]}`,
		`{"Messages": [], "MetricDataResults": [{"Id": "q", "StatusCode": "Complete", "Timestamps": [], "Values": []}]}`,
		`{"MetricDataResults": [{"Id": "q", "StatusCode": "PartialData", "Timestamps": [1700000000], "Values": [0]}]}`, "require"},
	"Amazon Managed Service for Prometheus":       prometheusMock("/workspaces/ws-1234", signed("aps", "X-Amz-Security-Token", secret("aws-session-token"))),
	"Google Cloud Managed Service for Prometheus": prometheusMock("/v1/projects/my-project/location/global/prometheus", headers("Authorization", "Bearer "+secret("token"))),
	"Prometheus behind OAuth2":                    prometheusMock("/prometheus", headers("Authorization", "Bearer "+secret("token"))),
}

func (m mock) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	query := r.URL.Query().Get(m.param) + string(body)
	switch {
	case r.Method+" "+r.URL.Path != m.request || len(body) > 0 && !json.Valid(body) || strings.Contains(query, "{{"):
		http.Error(w, "unexpected request", http.StatusBadRequest)
	case !m.authorized(r, string(body)) || strings.Contains(query, "v-denied"):
		http.Error(w, fmt.Sprint("denied: ", r.Header), http.StatusForbidden) // the provider must mask these
	case strings.Contains(query, "v-good"):
		fmt.Fprintf(w, m.values, 0.01)
	case strings.Contains(query, "v-bad"):
		fmt.Fprintf(w, m.values, 90)
	case strings.Contains(query, "v-idle"):
		fmt.Fprint(w, m.empty)
	case strings.Contains(query, "v-flawed"):
		fmt.Fprint(w, m.flawed)
	}
}

func TestHostedAPIs(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	must(t, err)
	der, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	for heading := range readRecipes(t) {
		if slices.Contains(realServers, heading) {
			continue
		}
		t.Run(heading, func(t *testing.T) {
			m, ok := mocks[heading]
			if !ok {
				t.Fatal("the recipe has no mock")
			}
			mux := http.NewServeMux()
			mux.Handle("/", m)
			mux.HandleFunc("POST /oauth/token", func(w http.ResponseWriter, r *http.Request) {
				w.Header().Set("Content-Type", "application/json")
				if !validTokenRequest(r, &key.PublicKey) {
					http.Error(w, `{"error": "invalid_grant"}`, http.StatusBadRequest)
					return
				}
				fmt.Fprintf(w, `{"access_token": %q, "token_type": "Bearer", "expires_in": 3599}`, secret("token"))
			})
			server := httptest.NewServer(mux)
			t.Cleanup(server.Close)
			account, err := json.MarshalIndent(map[string]string{
				"type": "service_account", "client_email": "dona@example.com", "token_uri": server.URL + "/oauth/token",
				"private_key": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})),
			}, "", "  ")
			must(t, err)

			r := start(t, heading, server.URL, map[string]string{"google-key.json": string(account)})
			r.expect("v-good", "PASS 0.01")
			r.expect("v-bad", "BREACH 90")
			r.expect("v-flawed", "MISSING 0 "+m.flaw)
			r.expect("v-denied", "MISSING 0 unauthorized")
			r.expectRejection("v-denied", "403")
			if strings.Contains(m.flaw, "the server reported") {
				r.expectRejection("v-flawed", m.flaw)
			}
			if r.query.Config.GetFields()["default"] != nil {
				r.expect("v-idle", "PASS 0 the result is empty")
			}
			if r.presence != nil { // the first check reads no data as no errors
				r.query = r.presence
				r.query.TimeoutMs = 60_000
				r.expect("v-good", "PASS")
			}
			r.expect("v-idle", "MISSING 0 no ")
			if r.query.DelaySeconds == 0 || !querylint.ReadsPeriod(r.query) {
				t.Error("the check does not notice data that stops during a step")
			}
		})
	}
}
