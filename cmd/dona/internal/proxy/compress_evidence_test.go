//go:build unix

package proxy_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// recordReports relays the RPCs of later commands to the host, and returns their reports.
func (c *cluster) recordReports() <-chan *donav1.StatsBatch {
	const grpcPrefix = 5
	batches := make(chan *donav1.StatsBatch, 1000)
	relay := httputil.NewSingleHostReverseProxy(&url.URL{Scheme: "http", Host: c.GRPC})
	relay.Transport = newEncodingClient(c.t, c.GRPC, 2).transport
	address := backend(c.t, nil, func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/ReportStats") {
			body, err := io.ReadAll(r.Body)
			batch := new(donav1.StatsBatch)
			if err == nil && proto.Unmarshal(body[grpcPrefix:], batch) == nil {
				batches <- batch
			}
			r.Body = io.NopCloser(bytes.NewReader(body))
		}
		relay.ServeHTTP(w, r)
	})
	c.env = []string{"DONA_HOST=" + address}
	return batches
}

// awaitEvidence describes count calls, without their timing and their random assignment.
func awaitEvidence(t *testing.T, batches <-chan *donav1.StatsBatch, count int) string {
	var calls []string
	systest.Until(t, "the reports", func() bool {
		for len(batches) > 0 {
			for _, call := range (<-batches).Calls {
				s := call.GetSample()
				calls = append(calls, fmt.Sprintf("%s %s success=%t empty=%t missing=%t graphql=%t",
					s.GetRoute(), call.Code, call.Success, s.GetEmpty(), s.GetMissing(), s.GetGraphqlErrors()))
			}
		}
		slices.Sort(calls)
		calls = slices.Compact(calls) // a batch may be sent twice
		return len(calls) >= count
	})
	return strings.Join(calls, "\n")
}

func serveSymptoms(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "text/html")
	switch r.URL.Path {
	case "/empty":
		_ = http.NewResponseController(w).Flush()
	case "/error":
		http.Error(w, article, http.StatusInternalServerError)
	case "/graphql":
		w.Header().Set("Content-Type", "application/json")
		_, _ = fmt.Fprintf(w, `{"errors":[{"message":%q}],"data":null}`, article)
	default:
		serveArticle(w, r)
	}
}

func TestCompressionKeepsTheEvidence(t *testing.T) {
	c := startCluster(t, nil)
	c.register("web", "v1", backend(t, nil, serveSymptoms))
	c.register("web", "v2", backend(t, nil, serveSymptoms))
	c.dona("rollout", "start", "web", "--stable", "v1", "--canary", "v2", "--steps", "50,100", "--step", "1h", "--gate", "compare")
	requests := []string{"GET /", "GET /empty", "GET /error", "GET /crash", "GET /app.js", "POST /graphql"}
	evidence := func(compress bool) string {
		batches := c.recordReports()
		client := newEncodingClient(t, c.proxy("--service", "web", fmt.Sprint("--compress=", compress)).Listen, 1)
		for _, request := range requests {
			resp := client.do(request, "Accept-Encoding=gzip,zstd&Content-Type=application/json")
			equal(t, request+" is compressed", resp.Header.Get("Content-Encoding") != "", compress)
			_, err := io.Copy(io.Discard, resp.Body)
			equal(t, request+" is truncated", err != nil, request == "GET /crash")
		}
		return awaitEvidence(t, batches, len(requests))
	}
	want := evidence(false)
	equal(t, "evidence", evidence(true), want)
	for _, symptom := range []string{"500 success=false", "empty=true", "missing=true", "graphql=true"} {
		equal(t, symptom+" in\n"+want, strings.Contains(want, symptom), true)
	}
}
