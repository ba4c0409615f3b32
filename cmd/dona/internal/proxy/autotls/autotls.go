// Package autotls obtains and renews the certificates of dona proxy from an ACME CA. autocert
// places each order. This package decides when, so that no handshake causes an order, retries
// stay within the CA's limits, and every failure has a cause that the operator can read.
package autotls

import (
	"context"
	"crypto/tls"
	"fmt"
	"log/slog"
	"maps"
	"net/http"
	"net/url"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/crypto/acme"
	"golang.org/x/crypto/acme/autocert"
)

// handshakeWait is how long a handshake waits for the first order of a certificate.
const handshakeWait = 5 * time.Second

// Config configures a Manager.
type Config struct {
	Domains []string // as returned by sitefile.Domain
	Dir     string   // for the account key and the certificates
	URL     string   // of the CA's directory
	Email   string   // optional
}

// Manager holds one certificate for each name.
type Manager struct {
	config     Config
	store      *store
	responder  *autocert.Manager // responds to the challenges of all orders, which it finds in store
	servesHTTP bool
	log        *slog.Logger

	mu      sync.Mutex                         // for changes of the following
	running context.Context                    // nil before Start
	domains atomic.Pointer[map[string]*domain] // replaced, never changed
}

// New prepares the directory. It does not contact the CA.
func New(ctx context.Context, config Config, log *slog.Logger) (*Manager, error) {
	ca, err := url.Parse(config.URL)
	if err != nil {
		return nil, err
	}
	// Each CA has its own directory, so that a staging certificate is not served in production.
	s, err := openStore(ctx, filepath.Join(config.Dir, strings.ReplaceAll(ca.Host, ":", "_")), log)
	if err != nil {
		return nil, err
	}
	m := &Manager{config: config, store: s, responder: &autocert.Manager{Cache: s}, log: log}
	m.domains.Store(&map[string]*domain{})
	m.Update(nil, nil)
	return m, nil
}

// Start loads or orders the certificates in the background. The CA will connect to the listeners.
func (m *Manager) Start(ctx context.Context) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.running = ctx
	go m.store.keepSaving(ctx)
	for _, d := range *m.domains.Load() {
		d.start(ctx)
	}
}

// Update serves the names of the Config and the added ones, except the removed ones. It also
// repeats failed orders immediately, because the operator may have fixed their cause.
func (m *Manager) Update(added, removed []string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	previous, next := *m.domains.Load(), map[string]*domain{}
	for _, name := range slices.Concat(m.config.Domains, added) {
		switch {
		case next[name] != nil, slices.Contains(removed, name):
		case previous[name] != nil:
			next[name] = previous[name]
			next[name].retryNow()
		default:
			next[name] = newDomain(m, name)
		}
	}
	m.domains.Store(&next)
	if m.running == nil {
		return
	}
	for name, d := range previous {
		if next[name] == nil {
			d.stop()
		}
	}
	for name, d := range next {
		if previous[name] == nil {
			d.start(m.running)
		}
	}
}

func (m *Manager) find(name string) *domain { return (*m.domains.Load())[strings.ToLower(name)] }

// GetCertificate is for tls.Config, whose NextProtos must include acme.ALPNProto.
func (m *Manager) GetCertificate(hello *tls.ClientHelloInfo) (*tls.Certificate, error) {
	d := m.find(hello.ServerName)
	if d == nil {
		return nil, fmt.Errorf("server name %q is not listed in --domain", hello.ServerName)
	}
	if slices.Equal(hello.SupportedProtos, []string{acme.ALPNProto}) {
		return m.responder.GetCertificate(hello)
	}
	if d.certificate.Load() == nil {
		select {
		case <-d.tried:
		case <-time.After(handshakeWait):
		}
	}
	if cert := d.certificate.Load(); cert != nil {
		return cert, nil
	}
	return nil, fmt.Errorf("no certificate for %s yet", d.name)
}

// HTTPHandler responds to HTTP challenges, and passes other requests for the served names to
// next. Call it before Start.
func (m *Manager) HTTPHandler(next http.Handler) http.Handler {
	m.servesHTTP = true
	challenges := m.responder.HTTPHandler(next)
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		name := (&url.URL{Host: r.Host}).Hostname()
		if m.find(strings.TrimSuffix(name, ".")) == nil {
			http.Error(w, "unknown host name", http.StatusNotFound)
			return
		}
		challenges.ServeHTTP(w, r)
	})
}

// Status describes the certificate of one name.
type Status struct {
	Domain  string
	Expires time.Time // zero if there is none
	Problem error     // nil unless an operator should act
}

// Statuses returns the status of each name, in order.
func (m *Manager) Statuses() (all []Status) {
	domains := *m.domains.Load()
	for _, name := range slices.Sorted(maps.Keys(domains)) {
		all = append(all, domains[name].status())
	}
	return all
}
