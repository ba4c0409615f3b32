package identity

import (
	"context"
	"crypto/sha256"
	"crypto/x509"
	"encoding/hex"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/svid"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	revokedIndex   = "revoked"
	revokedPrefix  = "identity/revoked/"
	revocationsKey = "identity/revocations" // rewritten by every change to the list
)

// digest shortens a SPIFFE ID, which can exceed the store's key length.
func digest(spiffeID string) string {
	sum := sha256.Sum256([]byte(spiffeID))
	return hex.EncodeToString(sum[:])
}

// Revocations is a host's in-memory copy of the revocation list. Its Issuer keeps it
// current. It is safe for concurrent use.
type Revocations struct {
	byDigest atomic.Pointer[map[string]*statev1.Revocation]

	mu        sync.Mutex // held during a reload
	loaded    bool
	version   uint64 // of revocationsKey
	listeners []func()
}

// NewRevocations starts from the host's copy, so that a host which is still waiting for its
// store enforces the list too.
func NewRevocations(kept *rules.Copy) *Revocations {
	all := map[string]*statev1.Revocation{}
	for _, rule := range kept.Below(revokedPrefix) {
		entry := parseRevocation(store.Record{Value: rule.Value})
		all[digest(entry.GetSpiffeId())] = entry
	}
	r := new(Revocations)
	r.byDigest.Store(&all)
	return r
}

// Revoked reports whether leaf, a certificate for spiffeID, is revoked.
func (r *Revocations) Revoked(spiffeID string, leaf *x509.Certificate) bool {
	return revokesCertificate(r.lookup(spiffeID), leaf)
}

// OnChange registers f to be called after each change to the list.
func (r *Revocations) OnChange(f func()) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.listeners = append(r.listeners, f)
}

func (r *Revocations) lookup(spiffeID string) *statev1.Revocation {
	if all := *r.byDigest.Load(); len(all) > 0 {
		return all[digest(spiffeID)]
	}
	return nil
}

// refreshRevocations reloads the list if it has changed. On error the previous list
// stays in force.
func (i *Issuer) refreshRevocations(ctx context.Context) error {
	notify, err := i.o.Revocations.reload(ctx, i.o.Store)
	for _, f := range notify {
		f()
	}
	return err
}

func (r *Revocations) reload(ctx context.Context, st store.Store) (notify []func(), err error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	var head store.Record
	var all map[string]*statev1.Revocation
	err = st.View(ctx, func(tx store.ReadTx) (err error) {
		all = nil
		if head, err = tx.Get(revocationsKey); err != nil || r.loaded && head.Version == r.version {
			return err
		}
		all, err = loadRevocations(tx)
		return err
	})
	if err != nil || all == nil {
		return nil, err
	}
	r.loaded, r.version = true, head.Version
	r.byDigest.Store(&all)
	return slices.Clone(r.listeners), nil
}

func loadRevocations(tx store.ReadTx) (map[string]*statev1.Revocation, error) {
	all := map[string]*statev1.Revocation{}
	return all, scanRecords(tx, revokedIndex, revokedPrefix, 0, store.MaxScore, 0, func(member string, record store.Record) error {
		all[member] = parseRevocation(record)
		return nil
	})
}

// loadRevocation returns nil for an ID that was never revoked.
func loadRevocation(tx store.ReadTx, spiffeID string) (*statev1.Revocation, error) {
	record, err := tx.Get(revokedPrefix + digest(spiffeID))
	if err != nil || !record.Exists() {
		return nil, err
	}
	return parseRevocation(record), nil
}

// parseRevocation fails closed: a corrupt record still revokes its identity.
func parseRevocation(record store.Record) *statev1.Revocation {
	entry := new(statev1.Revocation)
	if proto.Unmarshal(record.Value, entry) != nil {
		return &statev1.Revocation{Reason: "corrupt revocation record"}
	}
	return entry
}

func inForce(r *statev1.Revocation) bool { return r != nil && !r.GetReinstated() }

func earliestNotBefore(r *statev1.Revocation) time.Time {
	return svid.EarliestNotBefore(r.GetCutoffUnix())
}

// revokesCertificate accepts a nil leaf, for which only the ID is checked.
func revokesCertificate(r *statev1.Revocation, leaf *x509.Certificate) bool {
	if !r.GetReinstated() || leaf == nil {
		return inForce(r)
	}
	return svid.IssuedBefore(leaf, r.GetCutoffUnix())
}

// revokesToken applies the revocation of a token's identity or of its creator.
func revokesToken(r *statev1.Revocation, token *statev1.Token) bool {
	return inForce(r) || r != nil && token.GetCreatedMs() <= r.GetRevokedMs()
}

// IsRevoked reports whether a SPIFFE ID is revoked, for a stopped host: its store may have been
// restored, and lack a revocation that this list has.
func (r *Revocations) IsRevoked(ctx context.Context, st store.Store, spiffeID string) (revoked bool, err error) {
	err = st.View(ctx, func(tx store.ReadTx) error {
		stored, err := loadRevocation(tx, spiffeID)
		known := r.lookup(spiffeID)
		revoked = inForce(stored) || inForce(known) && known.GetRevokedMs() > stored.GetRevokedMs()
		return err
	})
	return revoked, err
}
