package main

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/cmd/internal/certfile"
	"github.com/dodona-project/dodona/cmd/internal/startup"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/accesslog"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/clients"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/settings"
	"github.com/dodona-project/dodona/internal/text/textfile"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/worker"
	"github.com/dodona-project/dodona/sdk/worker/target"
	"github.com/dodona-project/dodona/sdk/worker/upstream"
)

const (
	reloadEvery = 10 * time.Second       // password files
	lookEvery   = 250 * time.Millisecond // at the view's age, once the session has ended for good
	adminGrace  = time.Second            // for the last scrape
	assignWait  = 5 * time.Second        // for a first proxy, before accepting clients anyway
	releaseWait = 5 * time.Second        // for the hosts to take proxies back, beyond the drain limit
)

// gateway is the wiring: a worker's session and the data path that goes by its view.
type gateway struct {
	settings *settings.Settings
	log      *slog.Logger
	identity startup.Identity
	worker   *worker.Worker
	server   *forward.Server
	clients  *clients.Set   // nil = nobody is asked
	access   *accesslog.Log // may be nil

	certificate *certfile.Certificate // of the HTTP listener; nil = plaintext

	door    *door
	socks   *door        // may be nil
	admin   net.Listener // may be nil
	start   sync.Once
	started chan struct{} // closed with the first valid snapshot
	changed chan struct{} // signals a new snapshot
	// listening is set once clients can come, and leaving when no more are to.
	listening, leaving atomic.Bool
}

// newGateway is ready to run. After an error nothing is left open.
func newGateway(s *settings.Settings, log *slog.Logger) (_ *gateway, err error) {
	g := &gateway{settings: s, log: log, started: make(chan struct{}), changed: make(chan struct{}, 1)}
	defer func() {
		if err != nil {
			g.closeListeners()
			g.identity.Close()
		}
	}()
	if len(s.Clients) > 0 {
		if g.clients, err = clients.Load(s.Clients); err != nil {
			return nil, err
		}
		for _, name := range g.clients.Padded() {
			log.Warn("password begins or ends with whitespace, which is part of it", "client", name)
		}
	}
	if err := g.loadCertificate(); err != nil {
		return nil, err
	}
	dialer := &upstream.Dialer{Allow: s.AllowUpstream, KeepAlive: -1, DialTimeout: s.DialTimeout, HandshakeTimeout: s.HandshakeTimeout}
	if s.UpstreamCA != "" {
		if dialer.TLS, err = trusting(s.UpstreamCA); err != nil {
			return nil, fmt.Errorf("gateway.upstreams.ca: %w", err)
		}
	}
	if g.door, err = newDoor(s.Listen); err != nil {
		return nil, err
	}
	if s.SOCKSListen != "" {
		if g.socks, err = newDoor(s.SOCKSListen); err != nil {
			return nil, err
		}
	}
	if s.AdminListen != "" {
		if g.admin, err = net.Listen("tcp", s.AdminListen); err != nil {
			return nil, err
		}
	}
	own, err := g.own()
	if err != nil {
		return nil, err
	}
	config := worker.Config{
		Target: s.ControlPlane, ClusterID: s.ClusterID, WorkerID: s.WorkerID, InstanceID: s.InstanceID, Zone: s.Zone, Build: startup.Version(),
		MaxConnections: uint32(s.Limits.Connections), Own: own, Log: log, AcceptSOCKS4: true, AcceptSites: true,
		OnView:  g.viewChanged,
		OnState: g.stateChanged,

		MarksRequests: true,
		Sessions:      func() map[string]uint32 { return g.server.SessionCounts() },
	}
	if s.TLS != nil {
		if g.identity, err = s.TLS.Open(s.ControlPlane, log); err != nil {
			return nil, err
		}
		config.Credentials = credentials.NewTLS(identity.ClientTLS(g.identity.Source))
	}
	if g.worker, err = worker.New(config); err != nil {
		return nil, err
	}
	o := forward.Options{
		Routes: routes{g.worker}, Dialer: dialer, Limits: s.Limits, Log: log, Ejection: s.Ejection, Sessions: s.Sessions,
		Report: g.worker.Report, MarkRequests: true, BanScope: s.BanScope, Address: routes{g.worker}.address,
	}
	if s.AccessLog != "" {
		if g.access, err = accesslog.Open(s.AccessLog, log); err != nil {
			return nil, fmt.Errorf("access log: %w", err)
		}
		o.Access = g.access.Add
	}
	if g.clients != nil {
		o.Clients = g.clients
	}
	g.server = forward.New(o)
	return g, nil
}

// trusting makes a configuration of TLS that trusts what a file has.
func trusting(file string) (*tls.Config, error) {
	text, err := textfile.ReadPEM(file)
	if err != nil {
		return nil, err
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("%s contains no certificate", file)
	}
	return &tls.Config{RootCAs: roots, MinVersion: tls.VersionTLS12}, nil
}

// own is where this process listens, and so where nobody is led.
func (g *gateway) own() (target.Own, error) {
	var own target.Own
	listens := []net.Addr{g.door.address}
	if g.socks != nil {
		listens = append(listens, g.socks.address)
	}
	if g.admin != nil {
		listens = append(listens, g.admin.Addr())
	}
	for _, l := range listens {
		a, err := netip.ParseAddrPort(l.String())
		if err != nil {
			return own, err
		}
		own.Listeners = append(own.Listeners, a)
	}
	addresses, err := net.InterfaceAddrs()
	if err != nil {
		return own, err
	}
	for _, a := range addresses {
		if p, err := netip.ParsePrefix(a.String()); err == nil {
			own.Local = append(own.Local, p.Addr())
		}
	}
	return own, nil
}

func (g *gateway) closeListeners() {
	g.door.close()
	g.socks.close()
	if g.admin != nil {
		_ = g.admin.Close()
	}
}

func (g *gateway) viewChanged(_, _ *worker.View) {
	g.server.Changed()
	select {
	case g.changed <- struct{}{}:
	default:
	}
}

// stateChanged lets clients in once there is something to go by, and ends what the view
// does not vouch for any more. Readiness follows by itself, and so does that nothing is
// led anywhere.
func (g *gateway) stateChanged(s worker.State) {
	switch s {
	case worker.Serving:
		g.start.Do(func() { close(g.started) })
	case worker.Ended:
		if v := g.worker.View(); g.worker.InGrace() {
			g.server.CutProxies(func(id string) bool { return !v.UsableInGrace(id) })
		} else {
			g.server.Cut()
		}
	}
}

// run serves until ctx ends, and then drains. An error is one that no retry changes.
func (g *gateway) run(ctx context.Context) error {
	defer g.identity.Close()
	session, end := context.WithCancel(context.Background())
	defer end()
	var work sync.WaitGroup
	defer work.Wait()
	defer end()
	fatal := make(chan error, 1)
	work.Go(func() { fatal <- g.worker.Run(session) })
	work.Go(func() { g.reload(session) })
	if g.certificate != nil {
		work.Go(func() { g.certificate.Watch(session, g.log) })
	}
	served := make(chan error, 1)
	work.Go(func() { served <- g.serve(session) })
	registry := prometheus.NewRegistry()
	g.identity.Register(registry)
	defer startup.ExportMetrics("proxy-gateway", g.settings.WorkerID, registry, g.log)()
	admin := &http.Server{Handler: g.adminHandler(registry), ReadHeaderTimeout: 10 * time.Second}
	if g.admin != nil {
		work.Go(func() {
			if err := admin.Serve(g.admin); !errors.Is(err, http.ErrServerClosed) {
				g.log.Error("admin listener failed", "error", err)
			}
		})
	}
	g.log.Info("waiting for the first snapshot", "control_plane", g.settings.ControlPlane, "worker", g.settings.WorkerID)
	var err error
	select {
	case <-ctx.Done():
	case err = <-served:
	case err = <-fatal:
		g.log.Error("the control plane rejected this worker; exiting once it has no valid snapshot", "error", err)
		g.outlast(ctx)
	}
	g.leave()
	end()
	bounded, cancel := context.WithTimeout(context.Background(), adminGrace)
	defer cancel()
	_ = admin.Shutdown(bounded)
	return err
}

// outlast waits until the view is not valid any more.
func (g *gateway) outlast(ctx context.Context) {
	tick := time.NewTicker(lookEvery)
	defer tick.Stop()
	for g.worker.State() == worker.Serving {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
	}
}

// leave takes no new clients, and lets what runs come to its end.
func (g *gateway) leave() {
	g.leaving.Store(true)
	g.door.close() // before the control plane hears of it, and gives its proxies to others
	g.socks.close()
	g.log.Info("draining", "limit", g.settings.DrainLimit)
	ctx, cancel := context.WithTimeout(context.Background(), g.settings.DrainLimit+releaseWait)
	defer cancel()
	g.server.Drain(g.settings.DrainLimit, g.worker.Drain)
	if g.access != nil {
		g.access.Close()
	}
	if err := g.worker.Leave(ctx); err != nil && g.worker.View() != nil {
		g.log.Warn("cannot release proxies; they stay assigned until this worker restarts or is declared dead", "error", err)
	}
	g.log.Info("drained", "in_use", g.worker.InUse())
}

// reload reads the password files again from time to time.
func (g *gateway) reload(ctx context.Context) {
	if g.clients == nil {
		return
	}
	tick := time.NewTicker(reloadEvery)
	defer tick.Stop()
	for last := ""; ; {
		select {
		case <-tick.C:
		case <-ctx.Done():
			return
		}
		text := ""
		if err := g.clients.Reload(); err != nil {
			text = err.Error()
		}
		if text != last && text != "" {
			g.log.Warn("cannot reload passwords; keeping the previous ones", "error", text)
		}
		last = text
	}
}
