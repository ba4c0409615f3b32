package dona_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/url"
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/dodona-project/dodona/internal/evidence/classify"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// GraphQL Yoga's responses, with its plugins for automatic and for listed persisted queries.
	cacheMiss = `{"errors":[{"message":"PersistedQueryNotFound","extensions":{"code":"PERSISTED_QUERY_NOT_FOUND"}}]}`
	notListed = `{"errors":[{"message":"PersistedQueryNotFound","extensions":{"code":"PERSISTED_QUERY_NOT_IN_LIST"}}]}`

	persisted = `{"persistedQuery":{"sha256Hash":"aafbe6aaf7b257bd4446b38f6f755ebd785c57c7ebda02e0bc93b3f6745c0c63","version":1}}`
)

func serveGraphQL(status int, body string) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) {
		w.Header().Set("Content-Type", "application/graphql-response+json; charset=utf-8")
		w.WriteHeader(status)
		_, _ = io.WriteString(w, body) // the client checks it
	}
}

func TestCacheMissIsNoOutcome(t *testing.T) {
	for _, c := range []struct {
		status int
		body   string
		calls  int
	}{
		{200, cacheMiss, 0}, {400, cacheMiss, 0}, {404, cacheMiss, 0}, {500, cacheMiss, 0},
		{404, notListed, 1}, {404, `{"errors":[{"message":"not found"}]}`, 1}, {500, "", 1},
	} {
		for _, request := range []*http.Request{
			httptest.NewRequest(http.MethodGet, "/graphql?operationName=Order&extensions="+url.QueryEscape(persisted), nil),
			httptest.NewRequest(http.MethodPost, "/graphql", strings.NewReader(`{"operationName":"Order","extensions":`+persisted+`}`)),
		} {
			synctest.Test(t, func(t *testing.T) {
				server := serveGraphQL(c.status, c.body)
				s := newSampledSite(t, monitoredCanary(50), false, server, server)
				response := httptest.NewRecorder()
				s.ingress.ServeHTTP(response, request)
				if response.Code != c.status || response.Body.String() != c.body {
					t.Errorf("%s %v: the client got %d %s", request.Method, c, response.Code, response.Body)
				}
				if samples, calls := reportedSamples(s.Network); int(calls) != c.calls {
					t.Errorf("%s %v: %d calls with the samples %v", request.Method, c, calls, samples)
				}
			})
		}
	}
}

// Otherwise the client would never send the query to the canary.
func TestCacheMissIsNotRepeatedOnStable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := newSampledSite(t, monitoredCanary(50), true, serveGraphQL(200, `{"data":{}}`), serveGraphQL(404, cacheMiss))
		var statuses []int
		for range 40 {
			c := s.client("192.0.2.1:1")
			c.get("/graphql?extensions=" + url.QueryEscape(persisted))
			statuses = append(statuses, c.response.Code)
		}
		if !slices.Contains(statuses, http.StatusNotFound) {
			t.Errorf("stable has answered every request: %v", statuses)
		}
	})
}

// operationQuery returns a query in the order that urql uses.
func operationQuery(name string, id int) string {
	document := "query " + name + "($id: Int) { order(id: $id) {" + strings.Repeat(" id", 400) + " } }"
	return fmt.Sprintf("query=%s&operationName=%s&variables=%s", url.QueryEscape(document), name, url.QueryEscape(fmt.Sprintf(`{"id":%d}`, id)))
}

func TestOperationInAURL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := serveGraphQL(200, `{"errors":[{}]}`)
		c := newSampledSite(t, monitoredCanary(50), false, server, server).client("192.0.2.1:1")
		order := c.get("/graphql?" + operationQuery("Order", 1))
		for query, same := range map[string]bool{
			operationQuery("Order", 2):                                     true,
			`operationName=Order&variables={"id":3}`:                       true,
			"operationName=Order&extensions=" + url.QueryEscape(persisted): true,
			operationQuery("Invoice", 1):                                   false,
			"site=outlet&operationName=Order":                              false,
		} {
			sample := c.get("/graphql?" + query)
			if (classify.SampleQuery(sample) == classify.SampleQuery(order)) != same || sample.Operation == "" {
				t.Errorf("%.60s has the sample %v; the first was %v", query, sample, order)
			}
		}
		if order.Operation != "Order" || order.AnonymousRead {
			t.Errorf("got %v", order)
		}
		for _, path := range []string{"/search?query={order}&operationName=Order", "/docs/graphql?query=order"} {
			if sample := c.get(path); sample.Operation != "" || sample.Handler != 0 || !sample.AnonymousRead {
				t.Errorf("%s has the sample %v", path, sample)
			}
		}
	})
}

func TestOperationKeepsItsAcceptedPage(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := serveGraphQL(200, `{"errors":[{}]}`)
		c := newSampledSite(t, monitoredCanary(50), false, server, server).client("192.0.2.1:1")
		for _, query := range []string{`operationName=Order&variables={"id":3}`, "operationName=Order&_locale=de"} {
			// Stored accept lists have the page under this name.
			page := classify.Page("GET /graphql", classify.Query(query)+classify.Handler(query))
			accepted := []string{"graphql-error:" + page}
			if !classify.CoversSample(accepted, classify.GraphQLError, c.get("/graphql?"+query)) {
				t.Errorf("%s no longer covers %s", page, query)
			}
			if classify.CoversSample(accepted, classify.GraphQLError, c.get("/graphql?operationName=Invoice")) {
				t.Errorf("%s covers another operation", page)
			}
		}
	})
}

func TestDeniedOperationMayBeAScraper(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		server := serveGraphQL(http.StatusForbidden, "")
		c := newSampledSite(t, monitoredCanary(50), false, server, server).client("192.0.2.1:1")
		if sample := c.get("/graphql?operationName=Order"); !sample.GetAnonymousRead() {
			t.Errorf("got %v", sample)
		}
	})
}

func TestShapesOfAnOperationInAURL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		stable := func(w http.ResponseWriter, r *http.Request) {
			bodies := map[string]string{"Order": `{"data":{"order":{"id":1}}}`, "Invoice": `{"data":{"order":{"total":1}}}`}
			serveGraphQL(200, bodies[r.URL.Query().Get("operationName")])(w, r)
		}
		s := newSampledSite(t, inspectedCanary(0), false, stable, serveGraphQL(200, `{"data":{"order":{"total":1}}}`))
		c := s.client("192.0.2.1:1")
		fields := s.changedFields(func(n int) *donav1.CallSample {
			c.get(fmt.Sprintf(`/graphql?operationName=Invoice&variables={"id":%d}`, n))
			return c.get(fmt.Sprintf(`/graphql?operationName=Order&variables={"id":%d}`, n))
		})
		if !slices.Equal(fields, []string{"data.order.id"}) {
			t.Errorf("the changed fields are %q", fields)
		}
	})
}
