package main

import (
	"errors"
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func TestListenerWaitsForProxies(t *testing.T) {
	t.Parallel()
	for name, want := range map[string]int{"assigned": http.StatusOK, "never assigned": http.StatusServiceUnavailable} {
		t.Run(name, func(t *testing.T) {
			if want != http.StatusOK && testing.Short() {
				t.Skip("long test")
			}
			t.Parallel()
			full := world(t, controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL)
			empty := proto.CloneOf(full)
			empty.Proxies, empty.Credentials = nil, nil
			host := startPlane(t, empty)
			listen, began := freeAddress(t), time.Now()
			p := launchGateway(t, plainLoopback, "-control-plane", host.address, "-listen", listen)
			p.clients = listen
			eventually(t, "the empty snapshot is in use", func() bool {
				_, metrics := p.ask("/metrics")
				return strings.Contains(metrics, `proxy_gateway_state{state="serving"} 1`)
			})
			for range 20 {
				if conn, err := net.Dial("tcp", listen); err == nil {
					if _ = conn.Close(); time.Since(began) < assignWait {
						t.Fatal("a connection was accepted before a proxy was assigned")
					}
				}
				time.Sleep(5 * time.Millisecond)
			}
			if want == http.StatusOK {
				host.mu.Lock()
				host.content = full
				host.mu.Unlock()
				host.push()
			}
			eventually(t, "the expected response", func() bool {
				response, err := p.proxy(nil).Get("http://shop.example/")
				if errors.Is(err, syscall.ECONNREFUSED) {
					return false
				}
				if err != nil {
					t.Fatal(err)
				}
				_ = response.Body.Close()
				return response.StatusCode == want
			})
		})
	}
}

func TestIdleGatewayReleasesProxiesBeforeExit(t *testing.T) {
	t.Parallel()
	host := startPlane(t, world(t, controlplanev1.OnUnavailable_ON_UNAVAILABLE_FAIL))
	host.mu.Lock()
	host.releaseAfter = 4
	host.mu.Unlock()
	p := startGateway(t, plainLoopback, "-control-plane", host.address)
	if err := p.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	if err := p.Wait(); err != nil {
		t.Fatal(err)
	}
	host.mu.Lock()
	defer host.mu.Unlock()
	if host.releaseAfter > 0 {
		t.Errorf("the gateway exited %d reports before its proxies were released", host.releaseAfter)
	}
}
