//go:build linux

// Package mtls tests mTLS between services with real hosts. In its application, front calls orders
// over gRPC, and orders calls pay over HTTP.
package mtls

import (
	"bytes"
	"context"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
	"github.com/dodona-project/dodona/sdk/dona"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

func TestMain(m *testing.M) { shell.Main(m) }

const (
	grpcService = "orders"
	cardNumber  = "4432-8015-6152-0454"
)

var nextService = map[string]string{"front": "orders", "orders": "pay"}

// secured are the settings of a service that has finished its move.
var secured = settings{
	server:  &dona.ServerConfig{HealthPaths: []string{"/healthz"}, UnitFrom: []string{"*"}},
	options: []dona.Option{dona.WithMTLS(), dona.WithUnitForwarding()},
}

type application struct {
	*shell.Sandbox
	cluster    *systest.Cluster
	hosts      string
	identities map[string]*identity.Rotating

	wire    wire
	handled atomic.Int64 // requests, in all instances
	probed  sync.Map     // the addresses that have responded to a health check
}

// newApplication starts only hosts, on Redis and with their generated settings.
func newApplication(t *testing.T, hosts ...string) *application {
	a := &application{Sandbox: shell.New(t, "redis-server", "curl"), identities: map[string]*identity.Rotating{}}
	a.cluster = a.StartCluster("", hosts...)
	var addresses []string
	for _, host := range a.cluster.Hosts {
		addresses = append(addresses, host.GRPC)
	}
	a.hosts = strings.Join(addresses, ",")
	a.Export("DONA_HOST="+a.hosts, "DONA_BOOTSTRAP="+a.cluster.Hosts[0].Bootstrap, "DONA_IDENTITY="+a.cluster.Admin)
	return a
}

func (a *application) dona(command string) string {
	a.Helper()
	return string(a.cluster.MustDona(command))
}

// identity enrolls a service once.
func (a *application) identity(service string) *identity.Rotating {
	if a.identities[service] == nil {
		a.identities[service] = a.enroll(service, service)
	}
	return a.identities[service]
}

// enroll keeps a new SVID renewed in the directory NAME.id.
func (a *application) enroll(name, service string) *identity.Rotating {
	source, err := identity.NewRotating(a.Context(), identity.Config{Hosts: a.hosts, Dir: a.cluster.Enroll(name, "svc/"+service)})
	a.Must(err)
	a.Cleanup(source.Close)
	return source
}

// deploy returns once a host has accepted the endpoint.
func (a *application) deploy(service, variant string, s settings) *instance {
	i := a.start(service, variant, s)
	if next := nextService[service]; next != "" {
		a.Must(i.client.Service(next).Ready(a.Context()))
	}
	a.Must(i.registration.Wait(a.Context()))
	return i
}

// await waits until a call's response or error contains the text.
func (c *caller) await(service, text string) {
	c.app.Helper()
	systest.Eventually(c.app, func() error {
		response, err := c.call(c.app.Context(), service, cardNumber)
		if err != nil {
			response = err.Error()
		}
		if !strings.Contains(response, text) {
			return errors.New(response)
		}
		return nil
	})
}

// load places orders until stop is called, and fails the test if one fails.
func (a *application) load(order func(context.Context) error) (stop func()) {
	var stopped atomic.Bool
	var clients sync.WaitGroup
	for range 3 {
		clients.Go(func() {
			pace := time.NewTicker(20 * time.Millisecond)
			defer pace.Stop()
			for ; !stopped.Load(); <-pace.C {
				if err := order(a.Context()); err != nil && a.Context().Err() == nil {
					a.Errorf("an order has failed: %v", err)
					return
				}
			}
		})
	}
	stop = func() {
		stopped.Store(true)
		clients.Wait()
	}
	a.Cleanup(stop)
	return stop
}

// awaitOrders waits until the load has caused some more requests.
func (a *application) awaitOrders() {
	a.Helper()
	target := a.handled.Load() + 60
	systest.Until(a, "more orders", func() bool { return a.Failed() || a.handled.Load() >= target })
}

// wire records the bytes that the servers receive, as a packet capture would.
type wire struct {
	mu       sync.Mutex
	received bytes.Buffer
}

func (w *wire) tap(listener net.Listener) net.Listener { return tappedListener{listener, w} }

// take returns the bytes since its last call.
func (w *wire) take() string {
	w.mu.Lock()
	defer w.mu.Unlock()
	defer w.received.Reset()
	return w.received.String()
}

type tappedListener struct {
	net.Listener
	wire *wire
}

func (l tappedListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return tappedConn{conn, l.wire}, err
}

type tappedConn struct {
	net.Conn
	wire *wire
}

func (c tappedConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	c.wire.mu.Lock()
	defer c.wire.mu.Unlock()
	c.wire.received.Write(p[:n])
	return n, err
}
