//go:build unix

package proxy_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

// wholePost is a request that arrives in one piece if it is small.
func wholePost(body string) string {
	return fmt.Sprintf("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n%s", len(body), body)
}

func echoWhole(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body) // the test compares it
	_, _ = w.Write(body)
}

func TestPipelinedBodiesStayApart(t *testing.T) {
	for _, flag := range []string{"--upstream-http2=false", "--upstream-http2"} {
		t.Run(flag, func(t *testing.T) {
			c, p := proxyTo(t, echoWhole, flag)
			bodies := []string{"one", wholePost("inner"), "", strings.Repeat("long", 2000), "last"}
			var requests string
			for _, body := range bodies {
				requests += wholePost(body)
			}
			responses := bufio.NewReader(p.send(requests))
			for _, body := range bodies {
				equal(t, "response", summary(http.ReadResponse(responses, nil)), "200 "+body) //nolint:bodyclose // summary closes it
			}
			c.awaitStats(len(bodies), 0)
		})
	}
}

func TestLimitsApplyToABodyThatHasArrived(t *testing.T) {
	for _, flag := range []string{"--max-body-bytes", "--buffer-request-bytes"} {
		t.Run(flag, func(t *testing.T) {
			_, p := proxyTo(t, echoWhole, flag, "4")
			equal(t, "at the limit", receive(p.send(wholePost("1234"))), "200 1234")
			equal(t, "over the limit", receive(p.send(wholePost("12345"))), "413 request body too large\n")
		})
	}
}

func TestClientLeavesAfterItsBodyHasArrived(t *testing.T) {
	started := make(chan struct{})
	_, p := proxyTo(t, func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body) // or net/http would not notice the end of the connection
		close(started)
		<-r.Context().Done()
	})
	conn := p.send(wholePost("order"))
	<-started
	systest.Must(t, conn.Close())
	p.awaitMetric(`errors_total{reason="client_closed",service="web"} 1`)
}
