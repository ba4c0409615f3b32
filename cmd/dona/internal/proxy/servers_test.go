//go:build unix

package proxy_test

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/protobuf/encoding/protojson"

	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Both applications echo the body of a request and append it to the file "delivered". Under
// /denied, the WSGI application responds without reading it and without a Content-Length.
const (
	wsgiApp = `
import os
log = os.open(os.path.join(os.path.dirname(__file__), "delivered"), os.O_WRONLY | os.O_APPEND | os.O_CREAT)

def application(env, start):
    if env["PATH_INFO"] == "/denied":
        start("401 Unauthorized", [])
        return [b"unread"]
    body = env["wsgi.input"].read(int(env.get("CONTENT_LENGTH") or 0))
    os.write(log, body + b"\n")
    start("200 OK", [("Content-Length", str(len(body)))])
    return [body]
`
	nodeApp = `
const fs = require("fs"), log = fs.openSync(__dirname + "/delivered", "a");
const [host, port] = process.argv[2].split(":");
require("http").createServer({ keepAliveTimeout: 3600000 }, (req, res) => {
  let body = "";
  req.on("data", part => body += part).on("end", () => { fs.writeSync(log, body + "\n"); res.end(body); });
}).listen(port, host);
`
)

// realServer starts uWSGI, gunicorn or Node.js as the service web, and a proxy for it.
func realServer(t *testing.T, program string, flags ...string) (_ *cluster, _ *process, delivered string) {
	long(t)
	path := systest.Tool(t, program)
	c, s := startCluster(t, nil), systest.New(t, "")
	address, wsgi := s.Address(), s.Write("app.py", wsgiApp)
	s.Start(program, nil, path, map[string][]string{
		"uwsgi_python3": {"--http-socket", address, "--wsgi-file", wsgi, "--disable-logging", "--socket-timeout", "600"},
		"gunicorn":      {"--bind", address, "--threads", "4", "--timeout", "0", "--keep-alive", "3600", "--chdir", s.Path(), "app"},
		"node":          {s.Write("app.js", nodeApp), address},
	}[program]...)
	systest.Until(t, program, func() bool {
		status, _ := systest.Get("http://" + address)
		return status == http.StatusOK
	})
	c.registerCanary(address)
	return c, c.proxy(append(flags, "--service", "web", "--upstream-timeout", "10m")...), s.Path("delivered")
}

// registerCanary sends all requests for web to a canary at address. Unlike a service's
// statistics, the counts of a rollout do not expire.
func (c *cluster) registerCanary(address string) {
	c.register("web", "v1", address)
	c.register("web", "v2", address)
	c.dona("rollout", "start", "web", "--stable", "v1", "--canary", "v2", "--steps", "100", "--step", "1h",
		"--gate", "threshold", "--min-requests", "1000000") // the compare gate could repeat the step
	systest.Until(c.t, "the step", func() bool { return c.rollout().GetState() == donav1.RolloutStatus_STATE_PROGRESSING })
}

func (c *cluster) rollout() *donav1.RolloutStatus {
	status := &donav1.RolloutStatus{}
	systest.Must(c.t, protojson.Unmarshal(c.dona("rollout", "status", "web", "--json"), status))
	return status
}

// awaitCanary waits until the host has counted exactly these calls to the canary.
func (c *cluster) awaitCanary(requests, errors int) {
	c.t.Helper()
	var got *donav1.RolloutStatus
	systest.Until(c.t, "the reports", func() bool {
		<-time.After(300 * time.Millisecond) // each poll starts a process
		got = c.rollout()
		return int(got.GetCanaryRequests()) >= requests
	})
	equal(c.t, "reported requests", int(got.GetCanaryRequests()), requests)
	equal(c.t, "reported errors", int(got.GetCanaryErrors()), errors)
}

func keepAliveClient(t *testing.T) *http.Client {
	c := &http.Client{Timeout: systest.Patience, Transport: &http.Transport{}}
	t.Cleanup(c.CloseIdleConnections)
	return c
}

func (p *process) post(c *http.Client, path string, body io.Reader) string {
	return summary(c.Post("http://"+p.Listen+path, "text/plain", body)) //nolint:bodyclose // summary closes it
}

func TestPostsToRealServers(t *testing.T) {
	const posts, checked, clients = 5000, 100, 2
	for _, program := range []string{"uwsgi_python3", "gunicorn", "node"} {
		t.Run(program, func(t *testing.T) {
			c, p, delivered := realServer(t, program)
			client := keepAliveClient(t)
			post := func(n int) {
				id := strconv.Itoa(n)
				equal(t, "response", p.post(client, "/", strings.NewReader(id)), "200 "+id)
			}
			for n := range checked {
				post(n)
				equal(t, "GET", p.get("/"), "200 ")
			}
			var work sync.WaitGroup
			for first := range clients {
				work.Go(func() {
					for n := checked + first; n < posts; n += clients {
						post(n)
					}
				})
			}
			work.Wait()
			c.awaitCanary(posts+checked, 0)
			ids, distinct := strings.Fields(readFile(delivered)), map[string]bool{}
			for _, id := range ids {
				distinct[id] = true
			}
			equal(t, "deliveries", len(ids), posts)
			equal(t, "distinct deliveries", len(distinct), posts)
		})
	}
}

// upload sends a large POST and reads the response even if the proxy stops reading.
func (p *process) upload(path string, size int) string {
	conn := p.send(fmt.Sprintf("POST %s HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n", path, size))
	defer func() { _ = conn.Close() }()
	go func() { _, _ = conn.Write(make([]byte, size)) }()
	return receive(conn)
}

func TestEarlyRejectionByRealServers(t *testing.T) {
	for _, program := range []string{"uwsgi_python3", "gunicorn"} {
		t.Run(program, func(t *testing.T) {
			c, p, _ := realServer(t, program)
			for range 30 {
				equal(t, "response", p.upload("/denied", 5<<20), "401 unread")
			}
			c.awaitCanary(30, 0)
		})
	}
}

func TestBufferingForUWSGI(t *testing.T) {
	c, p, _ := realServer(t, "uwsgi_python3", "--buffer-request-bytes", "100000")
	const post = "POST / HTTP/1.1\r\nHost: a\r\n"
	slow := p.send(post + "Content-Length: 4\r\n\r\nsl")
	p.awaitMetric("requests_in_flight 1")
	equal(t, "while an upload stalls", p.get("/"), "200 ") // there is one worker
	_, err := io.WriteString(slow, "ow")
	systest.Must(t, err)
	equal(t, "slow upload", receive(slow), "200 slow")
	for _, size := range []int{0, 1, 16 << 10, 100000} {
		text := strings.Repeat("x", size)
		equal(t, "chunked upload", p.post(client, "/", io.MultiReader(strings.NewReader(text))) == "200 "+text, true)
	}
	for request, want := range map[string]string{
		post + "Content-Length: 100001\r\n\r\n":                                            "413 request body too large\n",
		post + "Transfer-Encoding: chunked\r\n\r\n186a1\r\n" + strings.Repeat("x", 100001): "413 request body too large\n",
		post + "Transfer-Encoding: chunked\r\n\r\n1\r\nx\r\nzz\r\n":                        "400 invalid request\n",
	} {
		equal(t, fmt.Sprintf("%.70q", request), receive(p.send(request)), want)
	}
	c.awaitCanary(6, 0)
}

func TestExpectContinue(t *testing.T) {
	_, p := proxyTo(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/denied" {
			http.Error(w, r.Header.Get("Expect"), http.StatusUnauthorized)
		} else {
			body, _ := io.ReadAll(r.Body)
			_, _ = w.Write(body)
		}
	})
	const rest = " HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 4\r\n\r\n"
	accepted := p.send("POST /" + rest)
	expect(t, accepted, "HTTP/1.1 100 Continue\r\n\r\n")
	_, err := io.WriteString(accepted, "body")
	systest.Must(t, err)
	equal(t, "accepted", receive(accepted), "200 body")

	denied, err := io.ReadAll(p.send("POST /denied" + rest))
	if !bytes.Contains(denied, []byte("HTTP/1.1 401")) || !bytes.HasSuffix(denied, []byte("100-continue\n")) {
		t.Errorf("denied: %q, %v", denied, err)
	}
}

func TestReuseCanBeDisabled(t *testing.T) {
	_, p := proxyTo(t, func(w http.ResponseWriter, r *http.Request) {
		_, _ = fmt.Fprint(w, r.Close)
	}, "--upstream-idle-timeout", "0")
	equal(t, "the endpoint is asked to close", p.get("/"), "200 true")
}

func TestPostDroppedOnAReusedConnectionCounts(t *testing.T) {
	long(t)
	var last atomic.Value
	var delivered atomic.Int32
	c := startCluster(t, nil)
	c.registerCanary(backend(t, nil, func(_ http.ResponseWriter, r *http.Request) {
		if delivered.Add(1); last.Swap(r.RemoteAddr) == r.RemoteAddr && !r.Close {
			panic(http.ErrAbortHandler)
		}
	}))
	p, sent := c.proxy("--service", "web"), 0
	systest.Until(t, "a reused connection", func() bool {
		sent++
		return p.post(client, "/", strings.NewReader("order")) == "502 upstream request failed\n"
	})
	equal(t, "deliveries", int(delivered.Load()), sent)
	c.awaitCanary(sent, 1)
}
