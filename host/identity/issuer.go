package identity

import (
	"bytes"
	"cmp"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/hex"
	"encoding/pem"
	"errors"
	"fmt"
	"path/filepath"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/svid"
)

// Options of an Issuer.
type Options struct {
	Store       store.Store // guarded: what acts writes here
	Audit       *audit.Log
	TrustDomain string
	HostID      string
	DataDir     string        // the authorities' files are in its folder ca
	Given       *CA           // the authority that the configuration names; nil: one of DataDir, made at the first start
	Next        *CA           // a configured CA to rotate to, or nil
	TTL         time.Duration // of an SVID
	MinTTL      time.Duration // an SVID that would have less left is refused
	HostKeys    bool          // makes keys for workloads that send no request for a certificate
	ReplacedBy  string        // actor on whose behalf another authority takes the active one's place now; empty: none does
	Dev         bool          // a host with another authority than its store's serves on, without issuing
	Logger      hclog.Logger
	Wall        func() time.Time // what certificates are judged by; nil = time.Now
	Registerer  prometheus.Registerer

	OperatorTTL time.Duration // of an admin's SVID; 0 = TTL
	HostSANs    []string      // DNS names and IP addresses in this host's own SVID
	Revocations *Revocations  // kept current by the issuer; nil = a private one

	RenewGrace time.Duration // how long after its expiry a certificate can be renewed; 0 = never
	Replicated bool          // the store's durable writes wait for replicas

	// MappedToOperator reports whether identity.roles_file makes an identity an admin,
	// deployer or viewer. It may be nil.
	MappedToOperator func(ID) bool

	// External is this host's identity and trust bundle, unless it issues its own.
	External interface {
		x509svid.Source
		x509bundle.Source
	}

	// ReviewToken verifies a Kubernetes service account token; nil = they are rejected.
	ReviewToken func(ctx context.Context, token string) (*ServiceAccount, error)

	// Lacks lists hosts that have not the key of an authority; nil: there are no others.
	Lacks func(tx store.ReadTx, keyID string) ([]string, error)
}

// An Issuer issues the SVIDs of a trust domain. Safe for concurrent use.
type Issuer struct {
	o    Options
	keys keyDir
	now  atomic.Pointer[view]

	refreshing    sync.Mutex
	issued        *prometheus.CounterVec
	overdue       atomic.Pointer[[]string] // alarms
	bootstrapPort atomic.Int64
}

func newIssuer(o Options) *Issuer {
	if o.Wall == nil {
		o.Wall = time.Now
	}
	if o.Revocations == nil {
		o.Revocations = NewRevocations(OpenRules(o.DataDir, o.Logger))
	}
	return &Issuer{o: o, keys: keyDir{path: filepath.Join(o.DataDir, "ca"), trustDomain: o.TrustDomain, next: o.Next}}
}

// Open makes the issuer of a host, and the authority of the trust domain when its store
// has none. A host that has another authority than its store, or not the key, is
// refused with store.ErrRefused; with Dev it is told and issues nothing.
func Open(ctx context.Context, o Options) (*Issuer, error) {
	i := newIssuer(o)
	i.issued = prometheus.NewCounterVec(prometheus.CounterOpts{
		Name: "dona_svids_issued_total", Help: "SVIDs issued, by method: token, renewal, grace, kubernetes.",
	}, []string{"via"})
	for _, via := range []string{"token", "renewal", "grace", "kubernetes"} {
		i.issued.WithLabelValues(via)
	}
	if err := i.found(ctx); err != nil {
		return nil, err // nothing is registered: Open may be called again
	}
	if err := i.refreshRevocations(ctx); err != nil {
		return nil, err
	}
	if o.Registerer != nil {
		if err := o.Registerer.Register(i.issued); err != nil {
			return nil, err
		}
	}
	return i, nil
}

// TrustDomain is whose identities are issued.
func (i *Issuer) TrustDomain() string { return i.o.TrustDomain }

// Bundle is what SVIDs of the trust domain are verified with now. Not to be changed.
func (i *Issuer) Bundle() []*x509.Certificate { return i.now.Load().bundle }

// soonEnds is how long before an authority's end its operator is told.
const soonEnds = 30 * 24 * time.Hour

// Alarms reports problems with the CA, and identities that have stopped renewing.
func (i *Issuer) Alarms() []string { return append(i.caAlarms(), i.overdueAlarms()...) }

func (i *Issuer) caAlarms() []string {
	v := i.now.Load()
	if v.conflict != "" {
		return []string{fmt.Sprintf("cannot issue identities: the store contains CA %s of another cluster; use this cluster's store, or stop the host that created that CA, erase the store and adopt it", v.conflict)}
	}
	if v.signer == nil {
		return []string{fmt.Sprintf("cannot issue identities: the key of CA %s is not in %s; copy it from a host that has it", v.activeID, i.keys.path)}
	}
	if end := v.signer.notAfter(); i.o.Wall().After(end.Add(-soonEnds)) {
		return []string{fmt.Sprintf("CA %s expires at %s, and no SVID outlives it; begin its rotation with dona svid ca prepare", v.signer.KeyID, end.UTC().Format(time.RFC3339))}
	}
	return nil
}

// A Request asks for an SVID.
type Request struct {
	Service string // its identity; or Path; neither: the one that the token, or the caller, has
	Path    string
	CSR     []byte // PKCS#10 in PEM; empty: the host makes the key, when it may

	Current *x509.Certificate // for a renewal, the certificate that the caller presented
}

// An SVID is what is issued, in PEM.
type SVID struct {
	ID      ID
	Cert    []byte
	Key     []byte // PKCS#8; empty unless the host made it
	Bundle  []byte
	Expires time.Time
}

// WithToken issues an SVID for one use of a token. Refusals: Invalid; Denied, with one
// text for whatever is wrong with the token; Precondition; Unavailable.
func (i *Issuer) WithToken(ctx context.Context, token string, req Request) (*SVID, error) {
	want := ""
	if req.Service != "" || req.Path != "" {
		id, err := i.named(req.Service, req.Path)
		if err != nil {
			return nil, err
		}
		want = id.String()
	}
	csr, key, err := i.key(req.CSR)
	if err != nil {
		return nil, err
	}
	if isJWT(token) {
		return i.withServiceAccount(ctx, token, want, issuance{csr: csr, key: key})
	}
	var id ID
	if err := i.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		_, id, err = i.granted(tx, token, want)
		return err
	}); err != nil {
		return nil, err
	}
	return i.issue(ctx, store.Hard, issuance{id: id, csr: csr, key: key, token: token})
}

// Renew issues the next SVID to who has one, and to nobody else: the caller's identity
// was verified by the connection. Refusals: as WithToken.
func (i *Issuer) Renew(ctx context.Context, caller ID, req Request) (*SVID, error) {
	return i.renew(ctx, caller, req, "")
}

func (i *Issuer) renew(ctx context.Context, caller ID, req Request, via string) (*SVID, error) {
	if svid.IssuedForServiceAccount(req.Current) {
		return nil, refusal.New(refusal.Denied, "this SVID was issued for a service account token and cannot be renewed; present a current token with dona svid agent or dona svid issue")
	}
	if req.Service != "" || req.Path != "" {
		id, err := i.named(req.Service, req.Path)
		if err != nil {
			return nil, err
		}
		if id != caller {
			return nil, refusal.New(refusal.Denied, "an SVID can be renewed only for the same identity; for another identity, use a token at the bootstrap listener")
		}
	}
	csr, key, err := i.key(req.CSR)
	if err != nil {
		return nil, err
	}
	return i.issue(ctx, store.Hard, issuance{id: caller, csr: csr, key: key, current: req.Current, via: via})
}

// Own issues this host's own next SVID, for a request in PEM. d is how its audit entry is
// written. Soft is for a store that takes no hard writes while a replica is down: hosts
// live on through that, and the entry is durable with the next hard write. Refusals: as
// WithToken.
func (i *Issuer) Own(ctx context.Context, csr []byte, d store.Durability) (*SVID, error) {
	c, err := ParseCSR(csr)
	if err := refusal.Check("csr_pem", err); err != nil {
		return nil, err
	}
	return i.issue(ctx, d, issuance{id: i.OwnID(), csr: c, own: true})
}

// OwnID is the identity of this host.
func (i *Issuer) OwnID() ID { return ID{TrustDomain: i.o.TrustDomain, Kind: Host, Name: i.o.HostID} }

// named is the identity that a request names.
func (i *Issuer) named(service, path string) (ID, error) {
	switch {
	case service == "" && path == "":
		return ID{}, refusal.Field("service", "or path is required")
	case service != "" && path != "":
		return ID{}, refusal.Field("path", "and service are mutually exclusive")
	case service != "":
		if err := refusal.Check("service", limits.Service(service)); err != nil {
			return ID{}, err
		}
		return ID{TrustDomain: i.o.TrustDomain, Kind: Service, Name: service}, nil
	}
	id, err := ParsePath(i.o.TrustDomain, path)
	if err := refusal.Check("path", err); err != nil {
		return ID{}, err
	}
	if id.Kind == Service {
		return ID{}, refusal.Field("path", "refers to a service; set service (--service) instead")
	}
	return id, nil
}

// key is what an SVID is to be for: the request's key, or a new one, whose PEM is then
// returned.
func (i *Issuer) key(csr []byte) (*CSR, []byte, error) {
	if len(csr) > 0 {
		c, err := ParseCSR(csr)
		if err := refusal.Check("csr_pem", err); err != nil {
			return nil, nil, err
		}
		return c, nil, nil
	}
	if !i.o.HostKeys {
		return nil, nil, refusal.Field("csr_pem", "is required: send a PKCS#10 request; key generation on the host is disabled (identity.host_keys)")
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, nil, err
	}
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, nil, err
	}
	return &CSR{Key: key.Public(), Asked: "a key of the host"}, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), nil
}

// errOvertaken aborts an issuance that was signed with an outdated view of the store.
var errOvertaken = errors.New("identity: the active CA or the revocation list changed")

// issuance is one request for an SVID.
type issuance struct {
	id      ID
	csr     *CSR
	key     []byte            // if the host generated it
	token   string            // to spend; empty for a renewal
	current *x509.Certificate // being renewed, if known
	account *ServiceAccount   // if it presented a service account token
	own     bool              // this host's own SVID
	via     string            // for a renewal: "grace", "offline", or empty for an ordinary one
}

// lifetime never shortens an operator's validity, unless another CA granted it.
func (i *Issuer) lifetime(req issuance, signer *CA, now time.Time) time.Duration {
	isPerson := req.id.Kind == Admin || req.id.Kind == Person
	if !isPerson || req.account != nil {
		return i.o.TTL
	}
	ttl := cmp.Or(i.o.OperatorTTL, i.o.TTL)
	if req.current != nil && bytes.Equal(req.current.AuthorityKeyId, signer.Certificate.SubjectKeyId) {
		return max(ttl, req.current.NotAfter.Sub(now))
	}
	return ttl
}

var errNoSigner = &refusal.Error{Kind: refusal.Unavailable, Reason: "ca", Text: "this host does not have the CA key; try another host, and see this host's log"}

// sign creates an SVID without recording it.
func (i *Issuer) sign(v *view, req issuance) (*SVID, *Leaf, error) {
	if v.signer == nil {
		return nil, nil, errNoSigner
	}
	options := leafOptions{notBefore: earliestNotBefore(i.o.Revocations.lookup(req.id.String()))}
	if req.own {
		options.sans = i.o.HostSANs
		if port := i.bootstrapPort.Load(); port != 0 {
			options.units = []string{svid.BootstrapUnit(int(port))}
		}
	}
	if req.id.Kind == Service && !i.isOperator(req.id) {
		options.units = []string{svid.GraceUnit(i.o.RenewGrace)}
	}
	if req.account != nil {
		options.commonName = svid.ServiceAccountName
	}
	now := i.o.Wall()
	leaf, err := v.signer.sign(req.id, req.csr.Key, now, i.lifetime(req, v.signer, now), i.o.MinTTL, options)
	if err != nil {
		return nil, nil, err
	}
	bundle, err := i.bundleFor(v, leaf)
	if err != nil {
		return nil, nil, err
	}
	return &SVID{ID: req.id, Cert: append(certPEM(leaf.Raw), certsPEM(v.signer.intermediates())...), Key: req.key, Bundle: bundle, Expires: leaf.NotAfter}, leaf, nil
}

// issue signs an SVID and returns it once its audit entry is written with durability d.
// It also works on a full store, and a renewal also while a replica is unavailable,
// because expiring identities would lock everyone out.
func (i *Issuer) issue(ctx context.Context, d store.Durability, req issuance) (*SVID, error) {
	ctx = store.WithPriority(ctx, store.Critical)
	for try := 0; ; try++ {
		v, notBefore := i.now.Load(), earliestNotBefore(i.o.Revocations.lookup(req.id.String()))
		if v.conflict != "" {
			return nil, errNoSigner
		}
		svid, leaf, err := i.sign(v, req)
		if err != nil {
			return nil, err
		}
		record := func(tx store.Tx) error {
			if err := i.confirm(tx, req, v.activeID, notBefore); err != nil {
				return err
			}
			return i.commit(tx, req, v.activeID, leaf)
		}
		err = i.o.Store.Update(ctx, d, record)
		if i.o.Replicated && d == store.Hard && req.token == "" && refusal.Is(err, refusal.Unavailable) {
			err = i.o.Store.Update(ctx, store.Soft, record)
		}
		if errors.Is(err, errOvertaken) && try < 3 {
			if err := errors.Join(i.refresh(ctx), i.refreshRevocations(ctx)); err != nil {
				return nil, fmt.Errorf("reload the CAs and revocations: %w", err)
			}
			continue
		}
		if err != nil {
			return nil, err
		}
		if req.token != "" {
			i.issued.WithLabelValues("token").Inc()
		} else if req.account != nil {
			i.issued.WithLabelValues("kubernetes").Inc()
		} else {
			i.issued.WithLabelValues(cmp.Or(req.via, "renewal")).Inc()
		}
		return svid, nil
	}
}

// confirm checks the signer and the revocation list in the store, because this host's
// copies may lag behind another host's change.
func (i *Issuer) confirm(tx store.Tx, req issuance, activeID string, notBefore time.Time) error {
	id := req.id.String()
	if _, err := tx.GetMany(authoritiesKey, lastLeafKey(activeID), revokedPrefix+digest(id), issuedPrefix+digest(id)); err != nil { // in one round trip
		return err
	}
	var have statev1.Authorities
	if _, err := store.Load(tx, authoritiesKey, &have); err != nil {
		return err
	}
	r, err := loadRevocation(tx, id)
	switch {
	case err != nil:
		return err
	case !req.own && revokesCertificate(r, req.current): // a host has the CA key anyway
		return refusal.New(refusal.Denied, "the certificate of %s is revoked", id)
	case in(&have, active).GetKeyId() != activeID, earliestNotBefore(r).After(notBefore):
		return errOvertaken
	}
	return nil
}

// commit spends the token, if there is one, and records the SVID.
func (i *Issuer) commit(tx store.Tx, req issuance, activeID string, leaf *Leaf) error {
	id, via, enrolledBy := req.id.String(), cmp.Or(req.via, "renewal"), ""
	if req.token != "" {
		t, _, err := i.granted(tx, req.token, id) // again: another caller may have spent it
		if err != nil {
			return err
		}
		if err := spend(tx, t); err != nil {
			return err
		}
		via, enrolledBy = "token "+t.GetId(), t.GetCreatedBy()
	} else if a := req.account; a != nil {
		via, enrolledBy = "kubernetes pod "+cmp.Or(a.PodUID, "none")+" account "+a.Name, "kubernetes:"+a.Name
	} else if req.current != nil && req.current.Subject.CommonName == recoveryName {
		via, enrolledBy = recoveryName, "local:recovery"
	}
	if err := i.noteLeaf(tx, activeID, leaf.NotAfter); err != nil {
		return err
	}
	if err := i.recordIssued(tx, id, enrolledBy, leaf.NotAfter); err != nil {
		return err
	}
	return i.o.Audit.Append(tx, audit.HostChain, audit.Entry{Kind: "svid.issue", Actor: id, Detail: map[string]string{
		"spiffe_id": id, "serial": hex.EncodeToString(leaf.Serial.Bytes()),
		"not_after_ms": strconv.FormatInt(leaf.NotAfter.UnixMilli(), 10), "via": via, "asked": req.csr.Asked,
	}})
}

// noteLeaf remembers when an authority's last SVID expires. It writes ahead, so that a
// busy host writes it once in a while.
func (i *Issuer) noteLeaf(tx store.Tx, keyID string, expires time.Time) error {
	var last statev1.LastLeaf
	if _, err := store.Load(tx, lastLeafKey(keyID), &last); err != nil {
		return err
	}
	if expires.UnixMilli() <= last.GetExpiresMs() {
		return nil
	}
	ahead := min(time.Minute, i.o.TTL/10)
	return store.Save(tx, lastLeafKey(keyID), &statev1.LastLeaf{ExpiresMs: expires.Add(ahead).UnixMilli()})
}
