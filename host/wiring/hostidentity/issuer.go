package hostidentity

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"strconv"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/hoststore"
	"github.com/dodona-project/dodona/internal/svid/svidmetric"
)

// OpenIssuer opens the issuer, unless it is open or the host issues no identities. If
// replacedBy is not empty, it replaces the active CA on behalf of that actor.
func (m *Manager) OpenIssuer(ctx context.Context, st *hoststore.Handle, replacedBy string) error {
	if !m.o.Config.Identities || m.issuer != nil {
		return nil
	}
	o, err := m.issuerOptions(st)
	if err != nil {
		return err
	}
	o.ReplacedBy = replacedBy
	issuer, err := identity.Open(ctx, o)
	if err != nil {
		return fmt.Errorf("identities: %w", err)
	}
	m.issuer = issuer
	return nil
}

func (m *Manager) issuerOptions(st *hoststore.Handle) (o identity.Options, err error) {
	c := m.o.Config
	o = identity.Options{
		Store: audit.Guard(st.Store), Audit: st.Audit, TrustDomain: c.TrustDomain, HostID: st.HostID, DataDir: c.DataDir,
		TTL: c.SVIDTTL, MinTTL: c.SVIDMinTTL, HostKeys: c.HostKeys, Dev: c.Dev, Logger: m.o.Logger.Named("identity"), Registerer: m.o.Registerer,
		OperatorTTL: c.OperatorTTL, HostSANs: c.SANs, Revocations: m.revocations, RenewGrace: c.RenewGrace, MappedToOperator: m.mappedToOperator,
	}
	if m.keeper != nil {
		o.Store = audit.Guard(m.keeper.Store())
	}
	if m.self == nil {
		o.External = m.source
	}
	if m.accounts != nil {
		o.ReviewToken = m.accounts.Review
	}
	if st.Shared {
		o.Lacks = func(tx store.ReadTx, keyID string) ([]string, error) { return hostsWithoutKey(st.Cluster, tx, keyID) }
		o.Replicated = c.RedisReplicas > 0
	}
	o.Given, o.Next, err = configuredCAs(c)
	return o, err
}

// IssueSVID issues the host's SVID, unless it has one from an external source or from the
// open issuer.
func (m *Manager) IssueSVID(ctx context.Context, st *hoststore.Handle) error {
	if !m.MTLS() || m.source != nil && (m.self == nil || m.self.issuer.Load() == m.issuer) {
		return nil
	}
	return m.issueWith(ctx, st, m.issuer, true)
}

// IssueOfflineSVID lets admins connect to a host that is waiting for its store.
func (m *Manager) IssueOfflineSVID(ctx context.Context, st *hoststore.Handle) error {
	o, err := m.issuerOptions(st)
	if err != nil {
		return err
	}
	issuer, err := identity.OpenOffline(o)
	if err != nil {
		return err
	}
	return m.issueWith(ctx, st, issuer, false)
}

func (m *Manager) issueWith(ctx context.Context, st *hoststore.Handle, issuer *identity.Issuer, hasStore bool) error {
	_, port, _ := net.SplitHostPort(m.o.Config.BootstrapListen)
	number, _ := strconv.Atoi(port) // 0 advertises nothing
	issuer.AdvertiseBootstrap(number)
	s := m.self
	if s == nil {
		s = &selfIssued{domain: m.domain, durability: st.Cluster.StartupDurability(), timeout: min(m.o.Config.SVIDTTL/8, audit.Wait), log: m.o.Logger.Named("identity"), wall: time.Now}
	}
	s.issuer.Store(issuer)
	s.hasStore.Store(hasStore)
	if err := s.renew(ctx); err != nil {
		return fmt.Errorf("the host's own identity: %w", err)
	}
	s.log.Info("host identity issued", "spiffe_id", issuer.OwnID().String())
	if m.self == nil {
		m.source, m.self = s, s
		m.o.Registerer.MustRegister(svidmetric.Expiry(s))
	}
	return nil
}

// CheckCAs reports a configured CA that OpenIssuer could not load. It needs no store.
func (m *Manager) CheckCAs() error {
	if !m.o.Config.Identities {
		return nil
	}
	_, _, err := configuredCAs(m.o.Config)
	return err
}

// configuredCAs loads identity.ca_cert and identity.next_ca_cert. Each is nil if unset.
func configuredCAs(c *config.Config) (given, next *identity.CA, err error) {
	if given, err = loadCA(c, "identity.ca_cert", c.CACert, c.CAKey); err == nil {
		next, err = loadCA(c, "identity.next_ca_cert", c.NextCACert, c.NextCAKey)
	}
	return given, next, err
}

func loadCA(c *config.Config, setting, cert, key string) (*identity.CA, error) {
	if cert == "" {
		return nil, nil
	}
	ca, err := identity.LoadCA(c.TrustDomain, cert, key)
	if err != nil {
		var file *fs.PathError
		if errors.As(err, &file) {
			err = fmt.Errorf("%s: %w", file.Path, file.Err)
		}
		return nil, &config.Error{Problems: []config.Problem{{Where: setting, Text: err.Error()}}}
	}
	return ca, nil
}

// CAKeys returns the IDs of the CA keys that this host has.
func (m *Manager) CAKeys() []string {
	if m.issuer == nil {
		return nil
	}
	return m.issuer.Keys()
}

// hostsWithoutKey lists the other hosts that issue identities but lack a CA key. Hosts
// without a recent heartbeat are ignored.
func hostsWithoutKey(node *cluster.Node, tx store.ReadTx, keyID string) (hosts []string, err error) {
	peers, err := node.Peers(tx)
	for _, m := range peers {
		if len(m.Authorities) > 0 && !slices.Contains(m.Authorities, keyID) {
			hosts = append(hosts, m.Id)
		}
	}
	return hosts, err
}

// A Bootstrap is the server that exchanges tokens for SVIDs. The caller serves and stops it.
type Bootstrap struct {
	Server   *grpc.Server
	Listener net.Listener
}

// ListenBootstrap opens bootstrap.listen. It returns nil if the host issues no identities.
func (m *Manager) ListenBootstrap() (b *Bootstrap, err error) {
	b = new(Bootstrap)
	switch log := m.o.Logger.Named("bootstrap"); {
	case m.issuer == nil:
		return nil, nil
	case m.source == nil:
		b.Server = api.NewBootstrap(m.issuer, log)
	default:
		b.Server = api.NewBootstrapTLS(m.issuer, m.source, !m.o.Config.BootstrapTLSOnly, log)
	}
	if b.Listener, err = net.Listen("tcp", m.o.Config.BootstrapListen); err != nil {
		return nil, fmt.Errorf("bootstrap.listen: %w; choose another address with --bootstrap-listen", err)
	}
	// The host's SVID contains the port, which is known only now if the system chose it.
	if m.self != nil && m.issuer.AdvertiseBootstrap(b.Listener.Addr().(*net.TCPAddr).Port) {
		err = m.self.renew(context.Background())
	}
	return b, err
}
