package mtls

import (
	"cmp"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/internal/spec/person"
	"github.com/dodona-project/dodona/internal/svid"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

const (
	everyone = "*"

	// RehearsalCaller names a host's rehearsal, which every service admits. No service can have this name.
	RehearsalCaller = "@rehearsal"
	rehearsalPrefix = "/rehearsal/"

	// probeCaller names the hosts' health checks of a TCP service, which it admits too.
	probeCaller = "@probe"
	probePrefix = "/host-probe/"

	// startupWait is how long after its start a gate makes callers wait for a host's list. A
	// server can be registered before that list arrives, and a cached list may be outdated.
	startupWait = 2 * time.Second
)

// ErrNoList means that neither a host nor the disk cache has provided the list of callers.
var ErrNoList = errors.New("has not received its list of callers from a host, so it admits none")

// A Gate has the list of callers that one service admits, and the connections that depend on it.
// All servers of a client share one. It is safe for concurrent use.
type Gate struct {
	Service string
	Contact *Contact // set before the first handshake; nil = no expired certificate is accepted

	Heartbeats Heartbeats // set before the first call; nil = no person is admitted

	source   identity.Source
	domain   spiffeid.TrustDomain
	warnings warnings
	silent   silentCallers
	denied   deniedCallers
	people   admittedPeople

	list    atomic.Pointer[callerList] // nil before the first
	problem atomic.Pointer[error]      // why no host has provided one

	started time.Time
	settled chan struct{}
	settle  sync.Once

	mu        sync.Mutex
	conns     map[*Conn]*Peer
	anonymous anonymousCallers
}

// callerList is an immutable index of a CallerList.
type callerList struct {
	consumers  map[string]bool
	reinstated map[string]int64 // of each revoked identity, by the digest of its ID; 0 = never
	plaintext  donav1.CallerList_Plaintext
	health     []*donav1.HealthRequest
}

// A Peer is the verified identity at the other end of a connection.
type Peer struct {
	id        spiffeid.ID
	service   string // empty unless it is a workload
	person    string // empty unless it is one
	rehearses string // the service that it rehearses, or empty
	probes    string // the service that it probes, or empty
	digest    string
	leaf      *x509.Certificate
}

// PeerOf returns the peer of a handshake with [Gate.TLSConfig], or nil if it sent no certificate.
func PeerOf(state *tls.ConnectionState) *Peer {
	if len(state.PeerCertificates) == 0 {
		return nil
	}
	leaf := state.PeerCertificates[0]
	id, err := x509svid.IDFromCert(leaf)
	if err != nil {
		return nil
	}
	digest := sha256.Sum256([]byte(id.String()))
	peer := &Peer{id: id, service: serviceOf(id), person: person.OfPath(id.Path()), digest: string(digest[:]), leaf: leaf}
	if service, ok := strings.CutPrefix(id.Path(), rehearsalPrefix); ok {
		peer.rehearses = service
	}
	if service, ok := strings.CutPrefix(id.Path(), probePrefix); ok {
		peer.probes = service
	}
	return peer
}

// NewGate returns the gate of the service that the source's SVID names.
func NewGate(source identity.Source, log *slog.Logger) (*Gate, error) {
	id, err := ownID(source)
	if err != nil {
		return nil, err
	}
	if serviceOf(id) == "" {
		return nil, fmt.Errorf("a server's SPIFFE ID must have the path /svc/<service>, got %s", id)
	}
	return &Gate{
		Service: serviceOf(id), source: source, domain: id.TrustDomain(), warnings: warnings{log: log},
		started: time.Now(), settled: make(chan struct{}), conns: map[*Conn]*Peer{},
	}, nil
}

// ownID also works for an SVID that has expired, as it can during an outage of the hosts.
func ownID(source identity.Source) (spiffeid.ID, error) {
	switch source := source.(type) {
	case *identity.Rotating:
		svid, _ := source.Current()
		return svid.ID(), nil
	case interface{ ID() spiffeid.ID }:
		return source.ID(), nil
	}
	svid, err := source.GetX509SVID()
	if err != nil {
		return spiffeid.ID{}, err
	}
	return svid.ID, nil
}

// HasList reports whether Use has been called.
func (g *Gate) HasList() bool { return g.list.Load() != nil }

// Use applies a list, and closes the connections of the callers that it rejects. Nothing less
// would end a WebSocket, or a stream whose handler ignores its context.
func (g *Gate) Use(message *donav1.CallerList) {
	list := &callerList{consumers: map[string]bool{}, reinstated: map[string]int64{}}
	list.plaintext, list.health = message.GetPlaintext(), message.GetHealthRequests()
	for _, consumer := range message.GetConsumers() {
		list.consumers[consumer] = true
	}
	for _, entry := range message.GetRevoked() {
		list.reinstated[string(entry.GetSpiffeIdSha256())] = entry.GetReinstatedUnix()
	}
	g.list.Store(list)
	g.silent.use(message.GetSilentCertificates())

	g.mu.Lock()
	conns := maps.Clone(g.conns)
	g.mu.Unlock()
	for conn, peer := range conns {
		if err := g.authorize(peer); err != nil {
			g.warnings.warn("closed a caller's connection", "reason", err.Error())
			_ = conn.Close() // its server may have closed it too
		}
	}
	for conn, server := range g.anonymous.open() {
		if !server.admitsPlaintext() {
			g.warnings.warn("closed a caller's connection", "address", hostOf(conn.RemoteAddr()), "reason", "plaintext is forbidden")
			_ = conn.Close()
		}
	}
}

// HealthRequest returns the request of the service's health check that has a target, or nil.
func (g *Gate) HealthRequest(target string) *donav1.HealthRequest {
	if list := g.list.Load(); list != nil {
		for _, request := range list.health {
			if request.GetPath() == target {
				return request
			}
		}
	}
	return nil
}

// PlaintextCallers returns the IP addresses that have recently been served without a certificate.
func (g *Gate) PlaintextCallers() []string { return g.anonymous.addresses() }

func (g *Gate) plaintext() donav1.CallerList_Plaintext {
	if list := g.list.Load(); list != nil {
		return list.plaintext
	}
	return donav1.CallerList_PLAINTEXT_UNSPECIFIED
}

// nameOf returns the service or person that a peer calls as, or "" if it may call none.
func (g *Gate) nameOf(peer *Peer) string {
	switch g.Service {
	case peer.rehearses:
		return RehearsalCaller
	case peer.probes:
		return probeCaller
	}
	return cmp.Or(peer.service, peer.person)
}

// SetProblem records why no host has provided a list.
func (g *Gate) SetProblem(err error) { g.problem.Store(&err) }

// Settle ends the wait at startup, because no better list is about to arrive.
func (g *Gate) Settle() { g.settle.Do(func() { close(g.settled) }) }

func (g *Gate) awaitStartup() {
	if left := startupWait - time.Since(g.started); left > 0 {
		select {
		case <-g.settled:
		case <-time.After(left):
		}
	}
}

// authorize returns why the current list rejects a peer, in words that the peer may read.
func (g *Gate) authorize(peer *Peer) error {
	list, caller := g.list.Load(), g.nameOf(peer)
	switch {
	case caller == "":
		return fmt.Errorf("%s admits only SPIFFE IDs with the path /svc/<service>, and the people that its sharing rule names, got %s", g.Service, peer.id)
	case list == nil:
		return g.noListError()
	case list.revokes(peer):
		return revokedError(peer)
	case caller == RehearsalCaller, caller == probeCaller:
		return nil
	case list.consumers[caller], list.consumers[everyone] && peer.person == "":
		return nil
	}
	return &notSharedError{g.Service, caller}
}

func (g *Gate) noListError() error {
	if problem := g.problem.Load(); problem != nil {
		return fmt.Errorf("%s %w: %w", g.Service, ErrNoList, *problem)
	}
	return fmt.Errorf("%s %w", g.Service, ErrNoList)
}

func revokedError(peer *Peer) error { return fmt.Errorf("the certificate of %s is revoked", peer.id) }

func (l *callerList) revokes(peer *Peer) bool {
	reinstated, listed := l.reinstated[peer.digest]
	return listed && (reinstated == 0 || svid.IssuedBefore(peer.leaf, reinstated))
}

// Secure adds mTLS to an application's configuration, which may be nil, and returns it. The client
// certificate is optional, so that health checks can connect, and so that a caller without one gets
// a readable error.
func (g *Gate) Secure(config *tls.Config) *tls.Config {
	if config == nil {
		config = &tls.Config{}
	}
	config.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return ownCertificate(g.source) }
	config.MinVersion = max(config.MinVersion, tls.VersionTLS12)
	config.ClientAuth = max(config.ClientAuth, tls.RequestClientCert)
	config.SessionTicketsDisabled = true // a resumed session would outlive the server's certificate
	own := config.VerifyConnection
	config.VerifyConnection = func(state tls.ConnectionState) error {
		if err := g.verify(state); err != nil || own == nil {
			return err
		}
		return own(state)
	}
	return config
}

// verify fails the handshake of a revoked certificate. If its calls were rejected instead, a
// reinstated caller would keep that connection, and never present its new certificate.
func (g *Gate) verify(state tls.ConnectionState) error {
	if len(state.PeerCertificates) == 0 {
		return nil
	}
	g.awaitStartup()
	id, err := g.grace().verify(state.PeerCertificates, g.source)
	if err != nil {
		return err
	}
	if !id.MemberOf(g.domain) {
		return fmt.Errorf("%s is not in trust domain %s", id, g.domain)
	}
	if peer := PeerOf(&state); g.Revokes(peer) {
		return revokedError(peer)
	}
	return nil
}
