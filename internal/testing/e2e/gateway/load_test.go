package gateway

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// load sends requests on persistent connections until the gateway stops accepting them.
type load struct {
	g         *gateway
	clients   sync.WaitGroup
	responses atomic.Int64
	mu        sync.Mutex
	closed    []time.Time // when the gateway closed a connection, or announced that it would
}

func (l *load) start(clients int, interval time.Duration) {
	for range clients {
		l.clients.Go(func() {
			for {
				conn, err := net.Dial("tcp", l.g.clients)
				if err != nil {
					return // the listener is closed
				}
				err = l.use(conn, interval)
				_ = conn.Close()
				if err != nil {
					l.g.t.Error(err)
					return
				}
				l.mu.Lock()
				l.closed = append(l.closed, time.Now())
				l.mu.Unlock()
			}
		})
	}
}

// use returns nil if the gateway closes the connection between requests, or after a
// response that announces it.
func (l *load) use(conn net.Conn, interval time.Duration) error {
	for in := bufio.NewReader(conn); ; {
		time.Sleep(interval)
		_ = conn.SetDeadline(time.Now().Add(systest.Patience))
		fmt.Fprint(conn, "GET http://shop.example/ HTTP/1.1\r\nHost: shop.example\r\n\r\n") // a closed connection fails the read too
		if _, err := in.Peek(1); errors.Is(err, io.EOF) || errors.Is(err, syscall.ECONNRESET) {
			return nil
		}
		resp, err := http.ReadResponse(in, nil)
		if err != nil {
			return fmt.Errorf("no response: %w", err)
		}
		body, err := io.ReadAll(resp.Body)
		_ = resp.Body.Close()
		if err != nil || resp.StatusCode != 200 || !strings.HasPrefix(string(body), "hello ") {
			return errors.Join(fmt.Errorf("got %d %.100q", resp.StatusCode, body), err)
		}
		if l.responses.Add(1); resp.Close {
			return nil
		}
	}
}

// Under load, ten snapshots a second remove and restore proxies and change credential
// versions and capacities. No request fails, tunnels through removed proxies continue, and
// each lease is counted once. On SIGTERM, the gateway stops accepting connections,
// finishes the requests in flight, and closes connections gradually.
func TestSwapsAndDrainUnderLoad(t *testing.T) {
	systest.Long(t)
	content := snapshot(t, fail)
	content.Proxies = append(content.Proxies, assigned(startProxy(t, "other")))
	for _, p := range content.GetProxies() {
		p.Capacity = 1000
	}
	host := startControlPlane(t, content)
	g := startGateway(t, host, plaintext+"gateway: {upstreams: {allow: [loopback]}, limits: {drain: 4s}}\n")
	g.awaitReadiness(200, "")
	const tunnels = 6
	var open []clientConn
	for range tunnels {
		open = append(open, g.tunnel(""))
	}
	l := &load{g: g}
	defer l.clients.Wait()
	defer g.Kill() // stops the clients if the test fails early
	l.start(4, 0)
	l.start(40, 20*time.Millisecond)
	both := content.GetProxies()
	tick := time.NewTicker(100 * time.Millisecond)
	defer tick.Stop()
	for n := range 25 {
		<-tick.C
		next := proto.CloneOf(content)
		next.Proxies = [][]*controlplanev1.Proxy{both, both[:1], both[1:], both}[n%4]
		next = proto.CloneOf(next)
		for _, p := range next.Proxies {
			p.Capacity = 1000 + uint32(n)
			p.CredentialVersion = uint32(1 + n/4%2)
			p.AssignmentEpoch = uint64(1 + n)
		}
		for _, c := range next.Credentials {
			c.CredentialVersion = uint32(1 + n/4%2)
		}
		host.locked(func() { host.content = next })
		host.push()
		if n, err := strconv.Atoi(g.metric("leases")); err != nil || n < tunnels || n > tunnels+44 {
			t.Errorf("%d leases for %d tunnels and at most 44 requests: %v", n, tunnels, err)
		}
	}
	g.refresh()
	systest.Until(t, "a response", func() bool { return l.responses.Load() > 0 })

	began := time.Now()
	g.Signal(syscall.SIGTERM)
	var readers sync.WaitGroup
	defer readers.Wait()
	var ends [tunnels]time.Duration
	for i, c := range open {
		readers.Go(func() {
			if !c.closed() {
				t.Error("a tunnel stayed open")
			}
			ends[i] = time.Since(began)
		})
	}
	g.awaitReadiness(503, "draining")
	systest.Until(t, "the listener to close", func() bool { return errors.Is(g.probe(), syscall.ECONNREFUSED) })
	l.clients.Wait()
	readers.Wait()
	g.expectDrained()
	if spread := l.closed[len(l.closed)-1].Sub(l.closed[0]); spread < 50*time.Millisecond {
		t.Errorf("%d connections were closed within %v", len(l.closed), spread)
	}
	// These are lower bounds: a busy machine only delays the closes.
	if slices.Sort(ends[:]); ends[0] < 2*time.Second-100*time.Millisecond || ends[tunnels-1]-ends[0] < 50*time.Millisecond {
		t.Errorf("the tunnels were closed after %v", ends)
	}
}
