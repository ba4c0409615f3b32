package hostidentity

import (
	"os"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/internal/svid/spiffesocket"
	"github.com/dodona-project/dodona/internal/svid/svidmetric"
	"github.com/dodona-project/dodona/sdk/dona/svidfile"
)

// OpenSource loads the cached revocation list, and the host's SVID if it comes from files
// or the Workload API. After it succeeds, the caller must call Close.
func (m *Manager) OpenSource() error {
	reloads := newReloadCounter(m.o.Registerer)
	m.revocations = identity.NewRevocations(m.o.Rules)
	if !m.MTLS() {
		return nil
	}
	var err error
	if m.domain, err = spiffeid.TrustDomainFromString(m.o.Config.TrustDomain); err != nil {
		return settingError("trust_domain", "cannot use %q: %v", m.o.Config.TrustDomain, err)
	}
	if m.o.Config.WorkloadAPI {
		return m.openWorkloadAPI()
	}
	dir, names, key := m.o.Config.IdentityDir, m.o.Config.ControlPlane, "identity.dir"
	if names.TLSCert != "" {
		key = "controlPlane.tls"
	} else if dir == "" {
		return nil // IssueSVID provides it once the store is open
	}
	log := m.o.Logger.Named("identity")
	options := svidfile.Options{
		Failed: func(err error) {
			reloads.WithLabelValues("failed").Inc()
			log.Error("invalid identity files; keeping the previous host identity", "error", err)
		},
		Replaced: func() {
			reloads.WithLabelValues("ok").Inc()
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
		return settingError(key, "is invalid: %v", err)
	}
	if id, err := identity.ParseID(files.ID().String()); err != nil || id.Kind != identity.Host || id.TrustDomain != m.o.Config.TrustDomain {
		_ = files.Close()
		return settingError(key, "contains %s, but a host requires spiffe://%s/host/<id>", files.ID(), m.o.Config.TrustDomain)
	}
	m.source, m.closeSource = files, files.Close
	m.o.Registerer.MustRegister(svidmetric.Expiry(files))
	log.Info("host identity issued", "spiffe_id", files.ID().String())
	return nil
}

// openWorkloadAPI gets the host's identity from a SPIFFE agent.
func (m *Manager) openWorkloadAPI() error {
	isHost := func(id spiffeid.ID) bool {
		parsed, err := identity.ParseID(id.String())
		return err == nil && parsed.Kind == identity.Host && id.MemberOf(m.domain)
	}
	source, err := spiffesocket.Open(os.Getenv(spiffesocket.Env), spiffesocket.StartupWait, isHost)
	if err != nil {
		return settingError("identity.workload_api", "failed: %v", err)
	}
	if !isHost(source.ID()) {
		_ = source.Close()
		return settingError("identity.workload_api", "returned %s, but a host requires spiffe://%s/host/<id>; register that ID for the host", source.ID(), m.domain)
	}
	m.source, m.closeSource = source, source.Close
	m.o.Registerer.MustRegister(svidmetric.Expiry(source))
	m.o.Logger.Named("identity").Info("host identity received from the Workload API", "spiffe_id", source.ID().String())
	return nil
}

func newReloadCounter(reg prometheus.Registerer) *prometheus.CounterVec {
	c := prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "dona_identity_reloads_total", Help: "Reloads of the files in identity.dir, by result: ok, or failed (the previous identity is kept).",
	}, []string{"result"})
	for _, result := range []string{"ok", "failed"} {
		c.WithLabelValues(result)
	}
	reg.MustRegister(c)
	return c
}
