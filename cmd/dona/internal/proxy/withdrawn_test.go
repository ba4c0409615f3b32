//go:build unix

package proxy_test

import (
	"io"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
)

const noEndpoint = "503 no endpoint can serve this request\n"

// countedBackend registers an endpoint of pay that admits anyone, and returns its count of requests.
func countedBackend(c *cluster) *atomic.Int32 {
	var requests atomic.Int32
	_, pay := c.enrol("pay")
	c.register("pay", "v1", backend(c.t, nil, func(http.ResponseWriter, *http.Request) { requests.Add(1) }), dona.WithIdentity(pay))
	return &requests
}

func expectNoCalls(t *testing.T, what string, p *process, requests *atomic.Int32) {
	t.Helper()
	before := requests.Load()
	for range 30 {
		equal(t, what, p.get("/"), noEndpoint)
	}
	equal(t, "requests at the endpoint "+what, requests.Load()-before, 0)
}

func TestExcludedProxyStopsCalling(t *testing.T) {
	for name, command := range map[string]string{
		"not shared": "share set pay --consumer billing --force",
		"revoked":    "svid revoke spiffe://example.org/svc/front",
	} {
		t.Run(name, func(t *testing.T) {
			c := startMTLSCluster(t, "1h")
			requests := countedBackend(c)
			front, _ := c.enrol("front")
			flags := []string{"--identity", front, "--service", "pay"}
			p := c.proxy(flags...)
			await := func(want string, files int) {
				systest.Until(t, want, func() bool { return p.get("/") == want && len(cachedFiles(c, "pay")) == files })
			}
			await("200 ", 1)
			if name == "not shared" {
				c.dona(strings.Fields(command)...)
				await(noEndpoint, 0)
				c.dona("share", "set", "pay", "--consumer", "front")
				await("200 ", 1)
			}
			c.dona(strings.Fields(command)...)
			await(noEndpoint, 0)
			expectNoCalls(t, "after the command", p, requests)
			p.terminate()
			p.wait()
			c.stop()
			expectNoCalls(t, "after a restart without a host", c.launch(flags...), requests)
		})
	}
}

// relay returns an address that leads to target with 80 ms of round trip. Once silent is set, new
// connections lead nowhere.
func relay(t *testing.T, target string, silent *atomic.Bool) string {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	systest.Must(t, err)
	t.Cleanup(func() { _ = listener.Close() })
	forward := func(to, from net.Conn) {
		defer to.Close()
		for buffer := make([]byte, 64<<10); ; {
			n, err := from.Read(buffer)
			time.Sleep(40 * time.Millisecond)
			if _, failed := to.Write(buffer[:n]); err != nil || failed != nil {
				return
			}
		}
	}
	serve := func(client net.Conn) {
		defer client.Close()
		if silent.Load() {
			_, _ = io.Copy(io.Discard, client)
		} else if server, err := net.Dial("tcp", target); err == nil {
			go forward(server, client)
			forward(client, server)
		}
	}
	go func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			go serve(client)
		}
	}()
	return listener.Addr().String()
}

// TestRestartUsesTheCacheOnlyWithoutAHost in package dona checks the time limits.
func TestRestartedProxyPrefersAnyReachableHost(t *testing.T) {
	c := startMTLSCluster(t, "1h")
	requests := countedBackend(c)
	front, _ := c.enrol("front")
	var silent [2]atomic.Bool
	hosts := relay(t, c.GRPC, &silent[0]) + "," + relay(t, c.GRPC, &silent[1])
	flags := []string{"--identity", front, "--service", "pay", "--host", hosts, "--cache-dir", t.TempDir()}
	serveOnce := func() {
		start := time.Now()
		p := c.launch(flags...)
		systest.Until(t, "a response", func() bool { return p.get("/") == "200 " })
		t.Logf("served after %v; silent hosts: %v, %v", time.Since(start), silent[0].Load(), silent[1].Load())
		p.terminate()
		p.wait()
	}
	for _, withSilentHost := range []bool{false, true, true} { // the proxy starts with a random host
		silent[0].Store(withSilentHost)
		serveOnce()
		c.dona("policy", "set", "pay", "--region", "eu", "--force")
		p := c.launch(flags...)
		expectNoCalls(t, "under a new policy", p, requests)
		p.terminate()
		p.wait()
		c.dona("policy", "set", "pay", "--clear-residency")
	}
	serveOnce()
	silent[1].Store(true)
	serveOnce()
}
