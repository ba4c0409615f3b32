// Package gateway tests the proxy-gateway program against a fake control plane and
// real upstream proxies: startup, snapshots, outages, authentication and shutdown.
package gateway

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	plaintext     = "controlPlane: {tls: {mode: disabled}}\n"
	plainLoopback = plaintext + "gateway: {upstreams: {allow: [loopback]}}\n"

	fail   = controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL
	direct = controlplanev1.OnUnavailable_ON_UNAVAILABLE_DIRECT
)

// gateway is a running proxy-gateway.
type gateway struct {
	*systest.Process
	t              *testing.T
	host           *controlPlane
	clients, admin string
}

// launchGateway starts a gateway and checks at the end that it created no files.
func launchGateway(t *testing.T, host *controlPlane, config string, args ...string) *gateway {
	t.Helper()
	s, home := host.system, t.TempDir()
	g := &gateway{t: t, host: host, admin: s.Address()}
	t.Cleanup(func() {
		if files, err := os.ReadDir(home); err != nil || len(files) > 0 {
			t.Errorf("the gateway left the files %v: %v", files, err)
		}
	})
	// Timestamp updates would count as the gateway's disk writes. So its output goes through
	// an anonymous pipe, and the files that it reads have a future access time.
	program, file := s.Program("proxy-gateway"), s.Write("gateway.yaml", config)
	later := time.Now().Add(time.Hour)
	systest.Must(t, errors.Join(os.Chtimes(program, later, time.Time{}), os.Chtimes(file, later, time.Time{})))
	g.Process = s.Start("gateway", []string{"TMPDIR=" + home, "HOME=" + home}, "bash", append([]string{
		"-c", `cd && exec "$0" "$@" &> >(cat)`, program, "-control-plane", host.address, "-config", file,
		"-cluster-id", "prod", "-worker-id", "w1", "-instance-id", "i1", "-listen", "127.0.0.1:0", "-admin-listen", g.admin,
	}, args...)...)
	return g
}

// startGateway starts a gateway and waits until it listens for clients.
func startGateway(t *testing.T, host *controlPlane, config string, args ...string) *gateway {
	t.Helper()
	g := launchGateway(t, host, config, args...)
	g.clients = g.listener("clients")
	return g
}

// listener waits until the gateway logs the address of a listener, and returns it.
func (g *gateway) listener(name string) string {
	g.t.Helper()
	g.WaitForOutput(name + "=127.0.0.1:")
	return regexp.MustCompile(name + `=(127\.0\.0\.1:\d+)`).FindStringSubmatch(g.Output())[1]
}

func (g *gateway) get(path string) (int, string) { return systest.Get("http://" + g.admin + path) }

func (g *gateway) metric(name string) string { return systest.Metric(g.admin, "proxy_gateway_"+name) }

func (g *gateway) awaitReadiness(status int, state string) {
	g.t.Helper()
	systest.Eventually(g.t, func() error {
		if got, text := g.get("/readyz"); got != status || !strings.HasPrefix(text, state) {
			return fmt.Errorf("/readyz returns %d %q, want %d %q", got, text, status, state)
		}
		return nil
	})
}

// refresh sends a new snapshot and waits until the gateway uses it. A short validity
// therefore starts now, however long the gateway took to start.
func (g *gateway) refresh() {
	g.t.Helper()
	var before uint64
	g.host.locked(func() { before = g.host.version })
	g.host.push()
	systest.Until(g.t, "a new snapshot", func() (ok bool) {
		used := g.metric("snapshot_version")
		g.host.locked(func() { ok = g.host.version > before && used == fmt.Sprint(g.host.version) })
		return ok
	})
}

type response struct {
	status int
	header http.Header
	body   string
}

// fetch requests a page of shop.example through a proxy, on a new connection.
func fetch(proxy *url.URL) (response, error) {
	client := &http.Client{Timeout: systest.Patience, Transport: &http.Transport{DisableKeepAlives: true, Proxy: http.ProxyURL(proxy)}}
	resp, err := client.Get("http://shop.example/?key=hunter2")
	if err != nil {
		return response{}, err
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return response{resp.StatusCode, resp.Header, string(body)}, err
}

func (g *gateway) url(user *url.Userinfo) *url.URL {
	return &url.URL{Scheme: "http", User: user, Host: g.clients}
}

// request is fetch through the gateway, which must respond.
func (g *gateway) request(user *url.Userinfo) response {
	g.t.Helper()
	resp, err := fetch(g.url(user))
	systest.Must(g.t, err)
	return resp
}

// firstResponse repeats a request while the gateway refuses the connection.
func (g *gateway) firstResponse() (resp response) {
	g.t.Helper()
	var err error
	systest.Until(g.t, "the listener", func() bool {
		resp, err = fetch(g.url(nil))
		return !errors.Is(err, syscall.ECONNREFUSED)
	})
	systest.Must(g.t, err)
	return resp
}

// probe opens and closes a client connection.
func (g *gateway) probe() error {
	conn, err := net.Dial("tcp", g.clients)
	if err == nil {
		_ = conn.Close()
	}
	return err
}

// clientConn is a raw connection to the gateway.
type clientConn struct {
	net.Conn
	in *bufio.Reader
}

func (g *gateway) connect(target, headers string) clientConn {
	g.t.Helper()
	conn, err := net.Dial("tcp", g.clients)
	systest.Must(g.t, err)
	g.t.Cleanup(func() { _ = conn.Close() })
	systest.Must(g.t, conn.SetDeadline(time.Now().Add(systest.Patience)))
	fmt.Fprintf(conn, "CONNECT %s HTTP/1.1\r\nHost: x\r\n%s\r\n", target, headers)
	return clientConn{conn, bufio.NewReader(conn)}
}

// tunnel opens a tunnel to shop.example:80.
func (g *gateway) tunnel(headers string) clientConn {
	g.t.Helper()
	c := g.connect("shop.example:80", headers)
	for _, want := range []string{"HTTP/1.1 200 ", "Dodona-Proxy-Id: ", "\r\n"} {
		if line, err := c.in.ReadString('\n'); err != nil || !strings.HasPrefix(line, want) {
			g.t.Fatalf("the response to CONNECT has %q, %v; want %q", line, err, want)
		}
	}
	return c
}

func (c clientConn) readResponse(t *testing.T) response {
	t.Helper()
	resp, err := http.ReadResponse(c.in, nil)
	systest.Must(t, err)
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	systest.Must(t, err)
	return response{resp.StatusCode, resp.Header, string(body)}
}

// request sends a request through a tunnel, and returns the body of a 200 response.
func (c clientConn) request(t *testing.T) string {
	t.Helper()
	fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: shop.example\r\n\r\n")
	resp := c.readResponse(t)
	if resp.status != 200 {
		t.Errorf("through the tunnel: %+v", resp)
	}
	return resp.body
}

// closed waits until the gateway closes the connection. It returns false on a timeout.
func (c clientConn) closed() bool {
	_, err := io.Copy(io.Discard, c.in)
	return !errors.Is(err, os.ErrDeadlineExceeded)
}

// startProxy starts a SOCKS5 proxy whose shop.example responds with "hello" and the
// given name, or else the request's host.
func startProxy(t *testing.T, name string) *proxytest.Server {
	origin := systest.Serve(t, func(w http.ResponseWriter, r *http.Request) { fmt.Fprint(w, "hello ", cmp.Or(name, r.Host)) })
	return proxytest.Start(t, proxytest.Options{
		Protocol: controlplanev1.Proxy_PROTOCOL_SOCKS5, Username: "user", Password: "secret", Hosts: map[string]string{"shop.example:80": origin},
	})
}

// assigned describes a proxy that is assigned to the gateway for an hour.
func assigned(server *proxytest.Server) *controlplanev1.Proxy {
	proxy, end := server.Proxy(), time.Now().Add(time.Hour)
	proxy.ExpiresAt, proxy.UsableUntil, proxy.AssignmentEpoch = timestamppb.New(end), timestamppb.New(end), 1
	return proxy
}

// snapshot starts a proxy and returns a snapshot that routes every request to it.
func snapshot(t *testing.T, on controlplanev1.OnUnavailable) *controlplanev1.WorkerSnapshot {
	server := startProxy(t, "")
	return &controlplanev1.WorkerSnapshot{
		Routings: []*controlplanev1.Routing{{
			Name: "all", Match: &controlplanev1.RoutingMatch{}, OnUnavailable: on,
			Upstreams: []*controlplanev1.UpstreamRef{{Name: "test", Weight: 1}}, Plan: &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_ROUND_ROBIN},
		}},
		Proxies: []*controlplanev1.Proxy{assigned(server)}, Credentials: []*controlplanev1.Credential{server.Credential()},
	}
}
