// Package sidecar runs the ports that dona run, dona register and dona call open beside an application: one
// that accepts mTLS for it, and a local one for each service that it calls. Package proxy serves
// HTTP on them, and package tunnel serves TCP.
package sidecar

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/localport"
	"github.com/dodona-project/dodona/cmd/dona/internal/proxy"
	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/process/appdial"
	"github.com/dodona-project/dodona/internal/tunnel"
	"github.com/dodona-project/dodona/sdk/dona"
)

// flushTimeout is for the last data of an application that has stopped.
const flushTimeout = 2 * time.Second

// Config describes the ports of one application.
type Config struct {
	Client *dona.Client
	Calls  []Call
	// ForeignAddress is where the application listens, if its processes may not be children of this one.
	ForeignAddress string

	MTLS         bool
	TCP          bool   // the application serves TCP
	AppAddress   string // where it listens
	HealthTarget string // the path and query of its health check; may be empty

	DeadPeerTimeout time.Duration // for the TCP connections to and from other machines
	DeliveryTimeout time.Duration // for data that a TCP service is slow to read when the ports close
	ShutdownTimeout time.Duration // for the requests in flight on the mTLS port
	Log             *slog.Logger
}

// A Sidecar is the open ports. Its methods must not be called concurrently.
type Sidecar struct {
	config    Config
	http      proxy.PortConfig
	tcp       tunnel.Config
	inbound   ports
	calls     ports
	variables []string
}

// Open listens on the local ports. [Sidecar.Listen] adds the mTLS port. An error begins with a service's name.
func Open(c Config) (*Sidecar, error) {
	s := &Sidecar{
		config: c,
		http:   proxy.PortConfig{Client: c.Client, ShutdownTimeout: flushTimeout, Log: c.Log},
		tcp:    tunnel.Config{DeadPeerTimeout: c.DeadPeerTimeout, ShutdownTimeout: flushTimeout, DeliveryTimeout: c.DeliveryTimeout, Log: c.Log},
	}
	if c.MTLS && slices.ContainsFunc(c.Calls, func(call Call) bool { return !call.TCP }) {
		s.http.Units = proxy.NewUnits(os.Getenv)
	}
	users := localport.NewUsers(localAddress(c.ForeignAddress))
	for _, call := range c.Calls {
		if err := s.openCall(call, users); err != nil {
			s.Close()
			return nil, fmt.Errorf("%s: %w", call.Service, err)
		}
	}
	return s, nil
}

func (s *Sidecar) client() *client.Client { return (*client.Client)(s.config.Client) }

func (s *Sidecar) openCall(call Call, users *localport.Users) error {
	l, err := call.listen()
	if err != nil {
		return err
	}
	serve, err := s.callServer(call, l.Addr())
	if err != nil {
		_ = l.Close()
		return err
	}
	s.config.Log.Info("listening for the application's calls", "service", call.Service, "address", l.Addr().String())
	s.variables = append(s.variables, call.variables(l.Addr())...)
	const advice = "run the client as the user of dona, or give --call the path of a Unix socket that it may open"
	s.calls.start(users.Guard(l, localport.Port{HTTP: !call.TCP, Advice: advice, Log: s.config.Log}), serve)
	return nil
}

func (s *Sidecar) callServer(call Call, address net.Addr) (serveFunc, error) {
	if call.TCP {
		return tunnel.NewCaller(s.tcp, s.client().Service(call.Service)).Serve, nil
	}
	server, err := proxy.NewCallPort(s.http, call.Service, address)
	if err != nil {
		return nil, err
	}
	return s.serveHTTP(server), s.client().Go(func(ctx context.Context) { s.warnIfTCP(ctx, call.Service) })
}

// localAddress returns an invalid address unless HOST:PORT is known to be on this machine.
func localAddress(address string) netip.AddrPort {
	host, port, _ := net.SplitHostPort(address)
	if !IsLocal(host) {
		return netip.AddrPort{}
	}
	if host == "localhost" {
		host = loopback
	}
	local, _ := netip.ParseAddrPort(net.JoinHostPort(host, port)) // the port has been validated
	return local
}

// warnIfTCP names the fix for a missing tcp: prefix. A database driver sends no request that could fail.
func (s *Sidecar) warnIfTCP(ctx context.Context, name string) {
	service := s.client().Service(name)
	for {
		changed := service.Changed()
		if settings := service.Settings(); settings != nil && settings.Connection.GetTcp() {
			s.config.Log.Warn(name + " is a TCP service, but its local port accepts only HTTP; use --call tcp:" + name)
			return
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return
		}
	}
}

// Listen accepts mTLS at an endpoint's address, in place of any earlier one.
func (s *Sidecar) Listen(e dona.OwnEndpoint) error {
	application, err := appdial.New(s.config.AppAddress, e.Address, s.config.Log)
	if err != nil {
		return err
	}
	serve, err := s.inboundServer(e, application)
	if err != nil {
		return err
	}
	l, err := net.Listen("tcp", listenAddress(e.Address))
	if err != nil {
		return fmt.Errorf("cannot accept mTLS: %w", err)
	}
	s.inbound.stop()
	s.inbound.start(l, serve)
	return nil
}

func (s *Sidecar) inboundServer(e dona.OwnEndpoint, application *appdial.Dialer) (serveFunc, error) {
	c := s.config
	if c.TCP {
		gate, role, err := s.client().TCPGate(e.ID, e.Region)
		if err != nil {
			return nil, err
		}
		return tunnel.NewServer(s.tcp, gate, role, application).Serve, nil
	}
	admission, err := s.client().NewServer(mtls.ServerConfig{UnitFrom: []string{"*"}})
	if err != nil {
		return nil, err
	}
	admission.FollowsService = true
	inbound := proxy.InboundConfig{Server: admission, Address: c.AppAddress, Dialer: application, HealthTarget: c.HealthTarget}
	port := s.http
	port.ShutdownTimeout = c.ShutdownTimeout
	return s.serveHTTP(proxy.NewInboundPort(port, inbound)), nil
}

// listenAddress returns all of this machine's addresses unless the registered one is among them. It
// may be that of a NAT, or a name that callers resolve differently.
func listenAddress(registered string) string {
	host, port, _ := net.SplitHostPort(registered) // it has been validated
	if IsLocal(host) {
		return registered
	}
	return ":" + port
}

// IsLocal reports whether host is localhost or an IP address of this machine.
func IsLocal(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "localhost" || err == nil && client.IsOwnAddress(ip)
}

func (s *Sidecar) serveHTTP(server *proxy.Server) serveFunc {
	return func(ctx context.Context, l net.Listener) {
		if err := server.Serve(ctx, l, nil, nil); err != nil {
			s.config.Log.Error("a port has stopped", "address", l.Addr().String(), "error", err)
		}
	}
}

// Variables returns the addresses of the local ports, as NAME=VALUE.
func (s *Sidecar) Variables() []string { return s.variables }

// Withdraw closes the mTLS port to new connections, so that callers fail over. It waits until no
// request can arrive on an open one, but not for the requests in flight. It ends TCP connections,
// because a database may not stop while it has sessions.
func (s *Sidecar) Withdraw() {
	if s.config.TCP {
		s.inbound.stop()
		return
	}
	select {
	case <-s.inbound.shutDown():
	case <-time.After(proxy.ShutdownGrace):
	}
}

// Close closes the mTLS port first, because a request in flight may still make calls.
func (s *Sidecar) Close() {
	s.inbound.stop()
	s.calls.stop()
}

type serveFunc func(context.Context, net.Listener)

// ports are servers that stop together. The zero value has none.
type ports struct {
	cancels []context.CancelFunc
	serving sync.WaitGroup
}

func (p *ports) start(l net.Listener, serve serveFunc) {
	ctx, cancel := context.WithCancel(context.Background())
	p.cancels = append(p.cancels, cancel)
	p.serving.Go(func() { serve(ctx, l) })
}

// shutDown returns a channel that is closed when all have stopped.
func (p *ports) shutDown() <-chan struct{} {
	for _, cancel := range p.cancels {
		cancel()
	}
	p.cancels = nil
	stopped := make(chan struct{})
	go func() {
		p.serving.Wait()
		close(stopped)
	}()
	return stopped
}

func (p *ports) stop() { <-p.shutDown() }
