//go:build unix

package proxy_test

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestForwardedRequest(t *testing.T) {
	c, p := proxyTo(t, func(w http.ResponseWriter, r *http.Request) {
		w.Header()["Content-Type"] = nil
		fmt.Fprint(w, r.Proto, " ", r.Host, r.RequestURI)
		for _, name := range strings.Fields("X-Forwarded-For X-Forwarded-Proto X-Forwarded-Port X-Real-IP X_Forwarded_For Forwarded Upgrade Proxy") {
			fmt.Fprint(w, "|", r.Header.Get(name))
		}
	}, "--trusted-proxy", "192.0.2.0/24")
	const path = "/a%2Fb//c?token=secret;x=%zz"
	headers := []string{"Host: shop.test", "X-Forwarded-For: 192.0.2.7", "X-Forwarded-Proto: https", "X-Forwarded-Port: 443", "X-Real-IP: 192.0.2.7",
		"X_Forwarded_For: 192.0.2.8", "Forwarded: for=192.0.2.7", "Connection: Upgrade", "Upgrade: h2c", "Proxy: p"}
	equal(t, "untrusted peer", p.get(path, headers...), "200 HTTP/1.1 shop.test"+path+"|127.0.0.1|http||||||")
	trusting := c.proxy("--service", "web", "--trusted-proxy", "127.0.0.1", "--upstream-http2")
	equal(t, "trusted peer", trusting.get(path, headers...), "200 HTTP/2.0 shop.test"+path+"|192.0.2.7, 127.0.0.1|https|443|192.0.2.7||for=192.0.2.7||")
	raw, err := io.ReadAll(trusting.send("GET / HTTP/1.0\r\n\r\n"))
	if err != nil || !strings.HasPrefix(string(raw), "HTTP/1.0 200") || strings.Contains(string(raw), "Content-Type") {
		t.Errorf("response without a content type: %q, %v", raw, err)
	}

	p.awaitMetric(`requests_total{code="200",service="web",variant="v1"} 1`)
	p.terminate()
	p.wait()
	type entry struct {
		Host, Path, Service, Variant string
		Status                       int
	}
	var got entry
	systest.Must(t, json.Unmarshal([]byte(readFile(p.accessLog)), &got))
	equal(t, "access log", got, entry{"shop.test", "/a%2Fb//c", "web", "v1", 200})
}

func TestTargeting(t *testing.T) {
	c := startCluster(t, nil)
	// First, because a later flag change can wait in the coalescing window.
	c.dona("flag", "set", "web", "beta", "--percent", "0", "--variant", "v2", "--match", "group in staff -> v2", "--match", "plan in pro -> v2", "--match", "role in admin -> v2", "--match", "group in public -> v1")
	for _, variant := range []string{"v1", "v2"} {
		c.register("web", variant, backend(t, nil, respond(variant)))
	}
	c.dona("rollout", "start", "web", "--stable", "v1", "--canary", "v2", "--steps", "50,100", "--step", "1h")
	systest.Until(t, "the traffic split", func() bool { return strings.Contains(string(c.dona("status", "web", "--json")), `"weight":50`) })
	p := c.proxy("--service", "web", "--unit-header", "x-user", "--unit-cookie", "user", "--attribute-header", "group=X-Group", "--attribute-cookie", "plan=p")
	seen := map[string]bool{}
	for n := range 30 {
		user := strings.Repeat(strconv.Itoa(n)+"-", 1+n*20) // some exceed the SDK's limit
		first := p.get("/", "X-User: "+user, "Cookie: user=ignored")
		seen[first] = true
		equal(t, "the same unit in a cookie", p.get("/", "Cookie: a=b; user="+user), first)
		equal(t, "header attribute", p.get("/", "X-Group: staff"), "200 v2")
		equal(t, "cookie attribute", p.get("/", "Cookie: p=pro"), "200 v2")
		equal(t, "unconfigured attributes", p.get("/?role=admin", "X-Group: public", "Role: admin", "Plan: pro", "Cookie: role=admin; plan=pro", "Baggage: role=admin"), "200 v1")
	}
	equal(t, "responses", fmt.Sprint(seen), "map[200 v1:true 200 v2:true]")
}

func TestBadUploadsAreNotEndpointFailures(t *testing.T) {
	c, p := proxyTo(t, func(_ http.ResponseWriter, r *http.Request) {
		if _, err := io.Copy(io.Discard, r.Body); err != nil {
			panic(http.ErrAbortHandler)
		}
	}, "--max-body-bytes", "10")
	const post = "POST / HTTP/1.1\r\nHost: a\r\n"
	for request, want := range map[string]string{
		post + "Content-Length: 11\r\n\r\n":                                      "413 request body too large\n",
		post + "Transfer-Encoding: chunked\r\n\r\nb\r\n01234567890\r\n0\r\n\r\n": "413 request body too large\n",
		post + "Transfer-Encoding: chunked\r\n\r\nzz\r\n":                        "400 invalid request\n",
		post + "Connection: Upgrade\r\nUpgrade: é\r\n\r\n":                       "400 invalid request\n",
		"CONNECT " + p.Admin + " HTTP/1.1\r\nHost: a\r\n\r\n":                    "400 invalid request\n",
	} {
		equal(t, request, receive(p.send(request)), want)
	}
	truncated := p.send(post + "Content-Length: 10\r\n\r\n01234")
	systest.Must(t, truncated.CloseWrite())
	equal(t, "truncated body", receive(truncated), "400 invalid request\n")
	equal(t, "body at the limit", receive(p.send(post+"Content-Length: 10\r\n\r\n0123456789")), "200 ")
	c.awaitStats(1, 0)
}

func TestEndpointFailures(t *testing.T) {
	long(t)
	c, p := proxyTo(t, func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/hang":
			<-r.Context().Done()
		case "/cut":
			fmt.Fprint(w, "partial")
			w.(http.Flusher).Flush()
			fallthrough
		case "/reset":
			panic(http.ErrAbortHandler)
		default:
			status, _ := strconv.Atoi(r.URL.Path[1:])
			w.WriteHeader(status)
		}
	}, "--upstream-timeout", "3s", "--failure-status", "4xx", "--success-status", "404,501")
	equal(t, "hang", p.get("/hang"), "504 upstream request timed out\n")
	equal(t, "reset", receive(p.send("POST /reset HTTP/1.1\r\nHost: a\r\n\r\n")), "502 upstream request failed\n")
	equal(t, "cut", p.get("/cut"), "unexpected EOF")
	for _, status := range []string{"404", "501", "403", "500"} {
		equal(t, "status", p.get("/"+status), status+" ")
	}
	c.awaitStats(7, 5)
	p.awaitMetric(`errors_total{reason="upstream_error",service="web"} 2`)
}

func TestUploadFailsOver(t *testing.T) {
	c := startCluster(t, nil)
	c.register("web", "v1", backend(t, nil, func(w http.ResponseWriter, r *http.Request) { _, _ = io.Copy(w, r.Body) }))
	c.register("web", "v2", systest.New(t, "").Address()) // a closed port
	p := c.proxy("--service", "web")
	for range 30 {
		equal(t, "upload", receive(p.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 4\r\n\r\nonce")), "200 once")
	}
}

func TestSlowClients(t *testing.T) {
	long(t)
	_, p := proxyTo(t, func(w http.ResponseWriter, r *http.Request) {
		_, err := io.Copy(io.Discard, r.Body)
		for chunk := make([]byte, 32<<10); err == nil; {
			_, err = w.Write(chunk)
		}
		panic(http.ErrAbortHandler)
	}, "--client-timeout", "3s")
	p.send("GET /unfinished-headers HTTP/1.1\r\n")
	p.send("GET /never-read HTTP/1.1\r\nHost: a\r\n\r\n")
	h2c := &http.Transport{Protocols: &http.Protocols{}}
	h2c.Protocols.SetUnencryptedHTTP2(true)
	defer h2c.CloseIdleConnections()
	unread, err := (&http.Client{Transport: h2c}).Get("http://" + p.Listen)
	systest.Must(t, err)
	defer unread.Body.Close()
	equal(t, "stalled upload", receive(p.send("POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\n1")), "408 timed out reading the request body\n")
	p.awaitMetric(`errors_total{reason="client_closed",service="web"} 2`)
	p.awaitMetric("requests_in_flight 0")
	p.awaitMetric("connections 1") // HTTP/2 loses only its stream
}

func TestStalledUploadDoesNotBlockItsConnection(t *testing.T) {
	_, p := proxyTo(t, func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/stalled" {
			<-t.Context().Done()
			return
		}
		_, _ = io.Copy(w, r.Body)
	}, "--upstream-timeout", "1h")
	h2c := &http.Transport{Protocols: &http.Protocols{}}
	h2c.Protocols.SetUnencryptedHTTP2(true)
	defer h2c.CloseIdleConnections()
	client := &http.Client{Transport: h2c, Timeout: time.Minute}
	upload, body := net.Pipe()
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	stalled, err := http.NewRequestWithContext(ctx, http.MethodPost, "http://"+p.Listen+"/stalled", body)
	systest.Must(t, err)
	go func() { _, _ = h2c.RoundTrip(stalled) }()    //nolint:bodyclose // it gets no response
	for chunk := make([]byte, 64<<10); err == nil; { // until every buffer is full
		_ = upload.SetWriteDeadline(time.Now().Add(time.Second))
		_, err = upload.Write(chunk)
	}
	resp, err := client.Post("http://"+p.Listen, "text/plain", strings.NewReader("ok"))
	systest.Must(t, err)
	echo, err := io.ReadAll(resp.Body)
	systest.Must(t, cmp.Or(err, resp.Body.Close()))
	equal(t, "the other upload", string(echo), "ok")
}

func TestConnectionLimit(t *testing.T) {
	_, p := proxyTo(t, respond("ok"), "--max-connections", "1")
	first := p.send("GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	equal(t, "first connection", receive(first), "200 ok")
	equal(t, "second connection", receive(p.send("")), "unexpected EOF")
	p.awaitMetric("connections_rejected_total 1")
	systest.Must(t, first.Close())
	p.awaitMetric("connections 0")
	equal(t, "third connection", p.get("/"), "200 ok")
}

func TestHostOutage(t *testing.T) {
	long(t)
	c, cache := startCluster(t, nil), t.TempDir()
	c.register("web", "v1", backend(t, nil, respond("ok")))
	p := c.proxy("--cache-dir", cache)
	equal(t, "without a rule", p.get("/api", "Host: shop.test"), "404 no route matches this request\n")
	c.dona("ingress", "set", "web", "shop.test/api")
	systest.Until(t, "the rule", func() bool {
		return p.get("/api", "Host: shop.test") == "200 ok" && readFile(filepath.Join(cache, "web")) != ""
	})
	p.awaitMetric("config_stale 0")
	c.stop()
	p.awaitMetric("config_stale 1")
	equal(t, "during the outage", p.get("/api", "Host: shop.test"), "200 ok")
	equal(t, "readiness", p.admin("/readyz"), "200 ok\n")
	equal(t, "started from the cache", c.proxy("--cache-dir", cache).get("/api", "Host: shop.test"), "200 ok")

	files, err := filepath.Glob(filepath.Join(cache, "ingress.*"))
	systest.Must(t, err)
	systest.Must(t, os.WriteFile(files[0], []byte(strings.Replace(readFile(files[0]), "shop", "stop", 1)), 0o600))
	cold := c.launch("--cache-dir", cache)
	equal(t, "with a corrupt cache", cold.get("/api", "Host: stop.test"), "503 no endpoint can serve this request\n")
	equal(t, "readiness", cold.admin("/readyz"), "503 waiting for the routing configuration\n")
	equal(t, "liveness", cold.admin("/healthz"), "200 ok\n")
}

func TestInvalidFlags(t *testing.T) {
	c := startCluster(t, nil)
	for flags, code := range map[string]int{
		"--service=": 2, "--metrics-listen=8080": 2, "--tls-cert=cert.pem": 2, "--tls-cert= --tls-key=": 2, "--upstream-timeout=-1s": 2,
		"--client-timeout=0": 2, "--max-connections=0": 2, "--unit-header=a:b": 2, "--attribute-header=a": 2, "--trusted-proxy=lb": 2,
		"--attribute-cookie=a=b --attribute-header=a=c": 2, "--failure-status=600": 2, "--upstream-spiffe": 2, "--upstream-tls --upstream-spiffe": 2,
		"--tls-cert=missing --tls-key=missing": 3, "--upstream-ca=tls.go": 3, "--access-log=missing/log": 3, "--metrics-listen=" + c.GRPC: 1,
	} {
		args := strings.Fields(flags)
		name, _, _ := strings.Cut(args[0], "=")
		cmd := c.command(append([]string{"proxy", "--listen", "127.0.0.1:0"}, args...)...)
		if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != code || !strings.Contains(string(out), name) {
			t.Errorf("%s: %v, %s; want exit code %d and the flag's name", flags, err, out, code)
		}
	}
}
