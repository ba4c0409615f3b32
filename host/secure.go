package host

import (
	"context"
	"fmt"
	"net"
	"strconv"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/host/api"
	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/memusage"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
	"github.com/dodona-project/dodona/sdk/shared/svidmetric"
)

// secured reports whether callers have to have identities.
func (h *Host) secured() bool { return !h.config.Dev && !h.config.Plaintext }

// openIdentity reads this host's own SVID, unless it issues it itself.
func (h *Host) openIdentity() error {
	h.revocations = identity.NewRevocations(h.config.DataDir, h.log.Named("identity"))
	if !h.secured() {
		return nil
	}
	var err error
	if h.domain, err = spiffeid.TrustDomainFromString(h.config.TrustDomain); err != nil {
		return wrong("trust_domain", "cannot use %q: %v", h.config.TrustDomain, err)
	}
	if h.config.WorkloadAPI {
		return h.openWorkloadAPI()
	}
	dir, names, key := h.config.IdentityDir, h.config.ControlPlane, "identity.dir"
	if names.TLSCert != "" {
		key = "controlPlane.tls"
	} else if dir == "" {
		return nil // it is issued once there is a store
	}
	log := h.log.Named("identity")
	options := svidfile.Options{
		Failed: func(err error) {
			h.reloads.WithLabelValues("failed").Inc()
			log.Error("invalid identity files; keeping the previous host identity", "error", err)
		},
		Replaced: func() {
			h.reloads.WithLabelValues("ok").Inc()
			log.Info("reloaded the host identity")
		},
	}
	open := func() (*svidfile.Source, error) { return svidfile.Open(dir, options) }
	if names.TLSCert != "" {
		open = func() (*svidfile.Source, error) {
			return svidfile.OpenFiles(names.TLSCert, names.TLSKey, names.TLSCA, options)
		}
	}
	files, err := open()
	if err != nil {
		return wrong(key, "is invalid: %v", err)
	}
	if id, err := identity.ParseID(files.ID().String()); err != nil || id.Kind != identity.Host || id.TrustDomain != h.config.TrustDomain {
		_ = files.Close()
		return wrong(key, "contains %s, but a host requires spiffe://%s/host/<id>", files.ID(), h.config.TrustDomain)
	}
	h.identity, h.closeIdentity = files, files.Close
	h.metrics.MustRegister(svidmetric.Expiry(files))
	log.Info("host identity issued", "spiffe_id", files.ID().String())
	return nil
}

// wrong is one setting that does not hold.
func wrong(key, format string, args ...any) error {
	return &config.Error{Problems: []config.Problem{{Where: "configuration", Key: key, Text: fmt.Sprintf(format, args...)}}}
}

// edge is how the gRPC services are served, but for the services.
func (h *Host) edge() api.Options {
	return api.Options{
		Dev: h.config.Dev, Plaintext: h.config.Plaintext && !h.config.Dev, Identity: h.identity, TrustDomain: h.domain, Environment: h.config.Environment,
		Revocations: h.revocations, Caps: api.Caps(h.config.Caps), Bounds: h.bounds(), Memory: memusage.Read, Health: h.health, Logger: h.log.Named("api"), HostAdmin: h.admin(),
	}
}

func (h *Host) bounds() api.Bounds {
	c := h.config.ControlPlane
	return api.Bounds{
		MessageBytes: c.MaxMessageBytes, Streams: uint32(c.MaxConcurrentStreams), StreamDuration: c.MaxStreamDuration,
		KeepaliveTime: c.KeepaliveTime, KeepaliveTimeout: c.KeepaliveTimeout, KeepaliveMinTime: c.KeepaliveMinTime,
	}
}

// issueIdentity issues this host's SVID, unless it has one from another source.
func (h *Host) issueIdentity(ctx context.Context) error {
	if !h.secured() || h.identity != nil && (h.own == nil || h.own.issuer.Load() == h.issuer) {
		return nil
	}
	return h.issueIdentityWith(ctx, h.issuer, true)
}

// issueOfflineIdentity lets admins connect to a host that is waiting for its store.
func (h *Host) issueOfflineIdentity(ctx context.Context) error {
	o, err := h.issuerOptions()
	if err != nil {
		return err
	}
	issuer, err := identity.OpenOffline(o)
	if err != nil {
		return err
	}
	return h.issueIdentityWith(ctx, issuer, false)
}

func (h *Host) issueIdentityWith(ctx context.Context, issuer *identity.Issuer, hasStore bool) error {
	_, port, _ := net.SplitHostPort(h.config.BootstrapListen)
	number, _ := strconv.Atoi(port) // 0 advertises nothing
	issuer.AdvertiseBootstrap(number)
	o := h.own
	if o == nil {
		o = &own{domain: h.domain, durability: h.ownDurability(), timeout: min(h.config.SVIDTTL/8, audit.Wait), log: h.log.Named("identity")}
	}
	o.issuer.Store(issuer)
	o.hasStore.Store(hasStore)
	if err := o.renew(ctx); err != nil {
		return fmt.Errorf("the host's own identity: %w", err)
	}
	o.log.Info("host identity issued", "spiffe_id", issuer.OwnID().String())
	if h.own == nil {
		h.identity, h.own = o, o
		h.metrics.MustRegister(svidmetric.Expiry(o))
	}
	return nil
}

// serveHTTP serves on the HTTP listener: TLS where callers have identities. Liveness
// and readiness are for everyone, and the rest for who has one.
func (h *Host) serveHTTP(l net.Listener) error {
	if !h.secured() {
		return h.http.Serve(l)
	}
	return h.http.ServeTLS(l, "", "") // without an identity it has no configuration, and fails
}
