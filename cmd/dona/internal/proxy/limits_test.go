//go:build linux

package proxy_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func http2Client(t *testing.T) *http.Client {
	transport := &http.Transport{Protocols: &http.Protocols{}}
	transport.Protocols.SetUnencryptedHTTP2(true)
	t.Cleanup(transport.CloseIdleConnections)
	return &http.Client{Transport: transport, Timeout: systest.Patience}
}

// holding responds to /hold when release is closed, and to other requests immediately.
func holding(release <-chan struct{}) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if r.URL.Path == "/hold" {
			select {
			case <-release:
			case <-r.Context().Done():
			}
		}
		fmt.Fprint(w, "ok")
	}
}

func TestIdleConnectionsAreEvicted(t *testing.T) {
	const request = "GET / HTTP/1.1\r\nHost: a\r\n\r\n"
	release := make(chan struct{})
	_, p := proxyTo(t, holding(release), "--max-connections", "2", "--upstream-timeout", "0")
	busy := p.send("GET /hold HTTP/1.1\r\nHost: a\r\n\r\n")
	p.awaitMetric("requests_in_flight 1")
	// Each client displaces the previous one. A stalled machine can make an attempt fail.
	admitted := func(what string, get func() string) {
		systest.Until(t, what, func() bool { return get() == "200 ok" })
	}
	var idle net.Conn
	admitted("HTTP/1.1", func() string { idle = p.send(request); return receive(idle) })
	admitted("HTTP/2", func() string { return summary(http2Client(t).Get("http://" + p.Listen)) }) //nolint:bodyclose // summary closes it
	admitted("HTTP/1.0", func() string { return receive(p.send("GET / HTTP/1.0\r\nConnection: keep-alive\r\n\r\n")) })
	admitted("the last client", func() string { return p.get("/") })
	equal(t, "the idle connection", receive(idle), "unexpected EOF")
	close(release)
	equal(t, "the busy connection", receive(busy), "200 ok")
}

func TestRequestsInFlightAreLimited(t *testing.T) {
	for flag, requests := range map[string]int{"--max-requests=2": 3, "--max-connections=10": 150} {
		t.Run(flag, func(t *testing.T) {
			release := make(chan struct{})
			_, p := proxyTo(t, holding(release), flag, "--upstream-timeout", "0")
			multiplexed, results := http2Client(t), make(chan string, requests)
			get := func(path string) string {
				req, _ := http.NewRequest(http.MethodGet, "http://"+p.Listen+path, nil)
				req.Header.Set("Cookie", strings.Repeat("a", 60_000))
				return summary(multiplexed.Do(req)) //nolint:bodyclose // summary closes it
			}
			equal(t, "below the limit", get("/"), "200 ok")
			for range requests {
				go func() { results <- get("/hold") }()
			}
			equal(t, "over the limit", <-results, "503 too many requests in progress\n")
			close(release)
			for range requests - 1 {
				<-results
			}
			p.awaitMetric("requests_in_flight 0")
			equal(t, "afterwards", get("/"), "200 ok")
		})
	}
}

func TestUpstreamTimeoutOfTheService(t *testing.T) {
	release := make(chan struct{})
	c, p := proxyTo(t, holding(release))
	c.dona("policy", "set", "web", "--upstream-timeout", "200ms")
	explicit := c.proxy("--service", "web", "--upstream-timeout", "1h")
	waiting := explicit.send("GET /hold HTTP/1.1\r\nHost: a\r\n\r\n")
	systest.Until(t, "the service's timeout", func() bool {
		equal(t, "a slow response", p.get("/hold"), "504 upstream request timed out\n")
		return strings.Contains(readFile(p.stderr), "after 200ms")
	})
	close(release)
	equal(t, "with an explicit flag", receive(waiting), "200 ok")
}

func TestPausedUploadOutlastsTheUpstreamTimeout(t *testing.T) {
	_, p := proxyTo(t, holding(nil), "--upstream-timeout", "200ms")
	var got string
	systest.Until(t, "an endpoint that responds in time", func() bool {
		conn := p.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 2\r\n\r\n1")
		<-time.After(600 * time.Millisecond)
		fmt.Fprint(conn, "2")
		got = receive(conn)
		return !strings.HasPrefix(got, "504")
	})
	equal(t, "response", got, "200 ok")
}

func TestImperfectResponses(t *testing.T) {
	responses := map[string]string{
		"/short":   "500 Error\r\nContent-Length: 100\r\n\r\npartial",
		"/empty":   "204 No Content\r\nContent-Length: 5\r\n\r\n",
		"/head":    "200 OK\r\nContent-",
		"/upgrade": "426 Upgrade Required\r\nUpgrade: websocket\r\nConnection: Upgrade\r\nContent-Length: 0\r\n\r\n",
	}
	_, p := proxyTo(t, func(w http.ResponseWriter, r *http.Request) {
		if conn, _, err := http.NewResponseController(w).Hijack(); err == nil {
			fmt.Fprint(conn, "HTTP/1.1 "+responses[r.URL.Path])
			_ = conn.Close()
		}
	})
	for upgrade, c := range map[string]*http.Client{"websocket": client, "": http2Client(t)} {
		for path, want := range map[string]string{
			"/short":   `500 [100] [] "partial" false`,
			"/empty":   `204 [] [] "" true`,
			"/head":    `502 [24] [] "upstream request failed\n" true`,
			"/upgrade": `426 [0] [` + upgrade + `] "" true`,
		} {
			resp, err := c.Get("http://" + p.Listen + path)
			if err != nil {
				t.Error(err)
				continue
			}
			body, err := io.ReadAll(resp.Body)
			_ = resp.Body.Close()
			equal(t, resp.Proto+" "+path, fmt.Sprintf("%d %v %v %q %t", resp.StatusCode, resp.Header["Content-Length"], resp.Header["Upgrade"], body, err == nil), want)
		}
	}
}
