// Package hostidentity sets up a host's own SVID, its issuer and bootstrap listener, and
// the mapping of external identities to roles. Package host calls it at startup and to
// issue operator identities. Package identity implements the CA.
package hostidentity

import (
	"crypto/tls"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/identity/access"
	"github.com/dodona-project/dodona/host/identity/kubeauth"
	"github.com/dodona-project/dodona/host/internal/alarm"
	"github.com/dodona-project/dodona/host/wiring/loop"
)

// Options configure a Manager.
type Options struct {
	Config     *config.Config
	Alarms     *alarm.Set  // optional
	Rules      *rules.Copy // required by OpenSource
	Logger     hclog.Logger
	Registerer prometheus.Registerer
}

// A Manager holds a host's SVID and issuer. One goroutine sets it up, by calling
// LoadMappings, OpenSource, OpenIssuer and IssueSVID in that order. The methods that only
// read are safe for concurrent use after that.
type Manager struct {
	o           Options
	domain      spiffeid.TrustDomain
	roles       *access.Mapping    // nil without identity.roles_file
	accounts    *kubeauth.Verifier // nil without kubernetes.accounts_file
	revocations *identity.Revocations
	keeper      *rules.Keeper // nil in offline commands

	source      api.Identity     // the host's SVID; nil without mTLS, or until it is issued
	closeSource func() error     // nil unless source is external
	self        *selfIssued      // the same as source, if the host issues its own SVID
	issuer      *identity.Issuer // nil if the host issues no identities, or not yet
}

// New returns a Manager that has loaded nothing yet.
func New(o Options) *Manager { return &Manager{o: o} }

// SetKeeper makes revocations survive a loss of the store. Call it before OpenIssuer.
func (m *Manager) SetKeeper(k *rules.Keeper) { m.keeper = k }

// MTLS reports whether callers must authenticate.
func (m *Manager) MTLS() bool { return !m.o.Config.Dev && !m.o.Config.Plaintext }

// Source returns the host's SVID and trust bundle, or nil if it has none yet.
func (m *Manager) Source() api.Identity { return m.source }

// Issuer returns nil if the host issues no identities, or before OpenIssuer.
func (m *Manager) Issuer() *identity.Issuer { return m.issuer }

// Revocations returns the revocation list, which OpenSource loads.
func (m *Manager) Revocations() *identity.Revocations { return m.revocations }

// ConfigureAPI sets the options that determine how the API authenticates callers.
func (m *Manager) ConfigureAPI(o *api.Options) {
	o.Dev, o.Plaintext = m.o.Config.Dev, m.o.Config.Plaintext && !m.o.Config.Dev
	o.Identity, o.TrustDomain, o.Revocations, o.Roles = m.source, m.domain, m.revocations, m.roles
}

// HTTPServerTLS returns the TLS configuration of http.listen, or nil without an SVID.
func (m *Manager) HTTPServerTLS() *tls.Config {
	if m.source == nil {
		return nil
	}
	return api.HTTPServerTLS(m.source, m.domain)
}

// PeerCredentials returns client credentials that accept any server of the trust domain.
func (m *Manager) PeerCredentials() credentials.TransportCredentials {
	if !m.MTLS() {
		return insecure.NewCredentials()
	}
	return credentials.NewTLS(tlsconfig.MTLSClientConfig(m.source, m.source, tlsconfig.AuthorizeMemberOf(m.domain)))
}

// Loops returns the loops of the parts that are set up.
func (m *Manager) Loops() (loops []loop.Loop) {
	if m.accounts != nil {
		loops = append(loops, loop.New("service accounts", m.accounts.Run))
	}
	loops = append(loops, m.RenewalLoops()...)
	if m.issuer != nil {
		loops = append(loops, loop.New("identities", m.issuer.Run))
	}
	return loops
}

// RenewalLoops returns the subset of Loops that must also run without a store.
func (m *Manager) RenewalLoops() []loop.Loop {
	if m.self == nil {
		return nil
	}
	return []loop.Loop{loop.New("host identity", m.self.run)}
}

// Close stops watching an external source of the host's SVID.
func (m *Manager) Close() {
	if m.closeSource != nil {
		_ = m.closeSource()
	}
}
