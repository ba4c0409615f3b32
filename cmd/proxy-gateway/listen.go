package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/certfile"
	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/internal/socket"
)

// door is the address for clients. Nobody listens there until it is opened: a client
// that knows several gateways goes to the next one when it is refused, and not when it is
// told that this one has nothing to go by yet. It is safe for concurrent use.
type door struct {
	address net.Addr

	mu       sync.Mutex
	listener net.Listener // nil while nobody listens
	shut     bool         // for good
}

var errShut = errors.New("the gateway is no longer accepting clients")

// newDoor verifies that the address is available. Port 0 listens immediately, because no
// client can know the port in advance.
func newDoor(address string) (*door, error) {
	resolved, err := net.ResolveTCPAddr("tcp", address)
	if err != nil {
		return nil, &net.OpError{Op: "listen", Net: "tcp", Err: err}
	}
	if resolved.Port == 0 {
		l, err := listen(address)
		if err != nil {
			return nil, err
		}
		return &door{address: l.Addr(), listener: l}, nil
	}
	if err := socket.CheckBind(resolved); err != nil {
		return nil, err
	}
	if resolved.IP == nil {
		resolved.IP = net.IPv6unspecified // the target policy needs an IP address
	}
	return &door{address: resolved}, nil
}

// open listens.
func (d *door) open() (net.Listener, error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.shut {
		return nil, errShut
	}
	if d.listener == nil {
		l, err := listen(d.address.String())
		if err != nil {
			return nil, err
		}
		d.listener = l
	}
	return d.listener, nil
}

// close has nobody listen any more, now or later.
func (d *door) close() {
	if d == nil {
		return
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.shut = true
	if d.listener != nil {
		_ = d.listener.Close()
	}
}

// listen listens for clients. Whatever is idle has a limit of its own, so that probes of
// TCP would only cost, and several paths are not for a proxy's clients.
func listen(address string) (net.Listener, error) {
	config := net.ListenConfig{KeepAlive: -1}
	config.SetMultipathTCP(false)
	l, err := config.Listen(context.Background(), "tcp", address)
	if err != nil {
		return nil, err
	}
	return socket.Listener(l), nil
}

// loadCertificate reads the HTTP listener's certificate, if it has one.
func (g *gateway) loadCertificate() (err error) {
	s := g.settings
	if s.TLSCert == "" {
		return nil
	}
	if g.certificate, err = certfile.Load(s.TLSCert, s.TLSKey); err != nil {
		return fmt.Errorf("cannot load the listener's certificate %s with the key %s: %w", s.TLSCert, s.TLSKey, err)
	}
	g.certificate.KeepValid = true
	if err := certfile.CheckDates(g.certificate.Leaf()); err != nil {
		g.log.Warn("clients will reject the listener's certificate", "file", s.TLSCert, "error", err)
	}
	host, _, _ := net.SplitHostPort(s.SOCKSListen)
	if s.SOCKSListen != "" && !startup.Loopback(host) && len(s.Clients) > 0 {
		g.log.Warn("the SOCKS5 listener has no TLS, so its clients send their passwords in clear text", "socks", s.SOCKSListen)
	}
	return nil
}

// awaitProxies waits for a snapshot that can forward requests, and reports false if ctx ends
// first. A restarted gateway's first snapshot is empty until its peers have given up proxies.
// After assignWait, a 503 with the reason is more useful than a refused connection.
func (g *gateway) awaitProxies(ctx context.Context) bool {
	select {
	case <-g.started:
	case <-ctx.Done():
		return false
	}
	timeout := time.After(assignWait)
	for !g.worker.View().CanForward() {
		select {
		case <-g.changed:
		case <-timeout:
			return true
		case <-ctx.Done():
			return false
		}
	}
	return true
}

// serve accepts clients until the listeners are closed.
func (g *gateway) serve(ctx context.Context) error {
	if !g.awaitProxies(ctx) {
		return nil
	}
	l, err := g.door.open()
	var socks net.Listener
	if err == nil && g.socks != nil {
		socks, err = g.socks.open()
	}
	switch {
	case errors.Is(err, errShut):
		return nil
	case err != nil:
		return err
	}
	g.listening.Store(true)
	log := g.log.With("clients", l.Addr())
	served := make(chan error, 1)
	if socks != nil {
		log = log.With("socks", socks.Addr())
		go func() { served <- g.server.ServeSOCKS(socks) }()
	} else {
		close(served)
	}
	log = log.With("control_plane", g.settings.ControlPlane, "worker", g.settings.WorkerID)
	if g.certificate == nil {
		log.Info("listening")
		err = g.server.Serve(l)
	} else {
		log.Info("listening", "tls", true)
		err = g.server.ServeTLS(l, g.certificate.Get)
	}
	if err != nil {
		return err
	}
	return <-served
}
