package host

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/sdk/shared/spiffesocket"
	"github.com/dodona-project/dodona/sdk/shared/svidmetric"
)

// openIssuer makes the issuer, when this host
// issues identities. With replacedBy another authority takes the present one's place, on
// behalf of that actor.
func (h *Host) openIssuer(ctx context.Context, replacedBy string) error {
	if !h.config.Identities || h.issuer != nil {
		return nil
	}
	o, err := h.issuerOptions()
	if err != nil {
		return err
	}
	o.ReplacedBy = replacedBy
	issuer, err := identity.Open(ctx, o)
	if err != nil {
		return fmt.Errorf("identities: %w", err)
	}
	h.issuer = issuer
	return nil
}

func (h *Host) issuerOptions() (o identity.Options, err error) {
	c := h.config
	o = identity.Options{
		Store: audit.Guard(h.store), Audit: h.ledger, TrustDomain: c.TrustDomain, HostID: h.id, DataDir: c.DataDir,
		TTL: c.SVIDTTL, MinTTL: c.SVIDMinTTL, HostKeys: c.HostKeys, Dev: c.Dev, Logger: h.log.Named("identity"), Registerer: h.metrics,
		OperatorTTL: c.OperatorTTL, HostSANs: c.SANs, Revocations: h.revocations, RenewGrace: c.RenewGrace, MappedToOperator: h.mappedToOperator,
	}
	if h.own == nil {
		o.External = h.identity
	}
	if h.accounts != nil {
		o.ReviewToken = h.accounts.Review
	}
	if h.shared() {
		o.Lacks, o.Replicated = h.lacks, c.RedisReplicas > 0
	}
	o.Given, o.Next, err = configuredCAs(c)
	return o, err
}

// mappedToOperator reports whether identity.roles_file makes id an admin, deployer or viewer.
func (h *Host) mappedToOperator(id identity.ID) bool {
	peer, err := spiffeid.FromString(id.String())
	if err != nil {
		return true
	}
	grant, err := h.roles.Lookup(peer)
	return err != nil || grant != nil && grant.ID.Kind == ""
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

// openWorkloadAPI gets the host's identity from a SPIFFE agent.
func (h *Host) openWorkloadAPI() error {
	isHost := func(id spiffeid.ID) bool {
		parsed, err := identity.ParseID(id.String())
		return err == nil && parsed.Kind == identity.Host && id.MemberOf(h.domain)
	}
	source, err := spiffesocket.Open(os.Getenv(spiffesocket.Env), spiffesocket.StartupWait, isHost)
	if err != nil {
		return wrong("identity.workload_api", "failed: %v", err)
	}
	if !isHost(source.ID()) {
		_ = source.Close()
		return wrong("identity.workload_api", "returned %s, but a host requires spiffe://%s/host/<id>; register that ID for the host", source.ID(), h.domain)
	}
	h.identity, h.closeIdentity = source, source.Close
	h.metrics.MustRegister(svidmetric.Expiry(source))
	h.log.Named("identity").Info("host identity received from the Workload API", "spiffe_id", source.ID().String())
	return nil
}

// listenBootstrap opens the listener for tokens.
func (h *Host) listenBootstrap() (err error) {
	switch log := h.log.Named("bootstrap"); {
	case h.issuer == nil:
		return nil
	case h.identity == nil:
		h.bootstrap = api.NewBootstrap(h.issuer, log)
	default:
		h.bootstrap = api.NewBootstrapTLS(h.issuer, h.identity, !h.config.BootstrapTLSOnly, log)
	}
	if h.bootstrapListener, err = net.Listen("tcp", h.config.BootstrapListen); err != nil {
		return fmt.Errorf("bootstrap.listen: %w; choose another address with --bootstrap-listen", err)
	}
	if h.own != nil && h.issuer.AdvertiseBootstrap(h.bootstrapListener.Addr().(*net.TCPAddr).Port) { // the system chose it
		return h.own.renew(context.Background())
	}
	return nil
}

// authorities lists those whose keys this host has, for the other hosts.
func (h *Host) authorities() []string {
	if h.issuer == nil {
		return nil
	}
	return h.issuer.Keys()
}

// lacks lists the other hosts that issue identities and have not the key of an
// authority. Those that went silent are not waited for.
func (h *Host) lacks(tx store.ReadTx, keyID string) (hosts []string, err error) {
	peers, err := h.newCluster().Peers(tx)
	for _, m := range peers {
		if len(m.Authorities) > 0 && !slices.Contains(m.Authorities, keyID) {
			hosts = append(hosts, m.Id)
		}
	}
	return hosts, err
}
