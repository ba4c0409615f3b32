package identity

import (
	"context"
	"strings"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	maxRevocations = 10_000 // including reinstated identities, whose cutoff is kept
	maxReasonLen   = 256
)

// Revoke blocks a SPIFFE ID of the trust domain, given in full or as a path, until it
// is reinstated. The ID need not be one that this cluster issued.
func (i *Issuer) Revoke(ctx context.Context, actor, name, reason string) (*donav1.IdentityInfo, error) {
	if err := refusal.Check("reason", limits.Text(reason, maxReasonLen)); err != nil {
		return nil, err
	}
	return i.changeRevocation(ctx, name, func(tx store.Tx, id string, previous *statev1.Revocation) (*statev1.Revocation, error) {
		switch {
		case id == actor:
			return nil, refusal.New(refusal.Precondition, "you cannot revoke your own identity; use another admin, such as one from \"dona-host operator DIR --name NAME\"")
		case inForce(previous) && previous.GetSpiffeId() == id:
			return previous, nil
		case previous == nil:
			all, err := tx.Scan(revokedIndex, 0, store.MaxScore, maxRevocations)
			if err != nil {
				return nil, err
			}
			if len(all) >= maxRevocations {
				return nil, refusal.New(refusal.Exhausted, "the revocation list is full: maximum %d identities", maxRevocations)
			}
		}
		next := &statev1.Revocation{
			SpiffeId: id, RevokedMs: max(tx.Now().UnixMilli(), previous.GetRevokedMs()+1),
			RevokedBy: actor, Reason: reason, CutoffUnix: previous.GetCutoffUnix(),
		}
		return next, saveRevocation(tx, i.o.Audit, next, audit.Entry{Kind: "svid.revoke", Actor: actor, Detail: map[string]string{"spiffe_id": id, "reason": reason}})
	})
}

// Reinstate lets a revoked ID enroll again. Its earlier certificates and tokens stay
// invalid.
func (i *Issuer) Reinstate(ctx context.Context, actor, name string) (*donav1.IdentityInfo, error) {
	return i.changeRevocation(ctx, name, func(tx store.Tx, id string, r *statev1.Revocation) (*statev1.Revocation, error) {
		if !inForce(r) {
			return nil, refusal.New(refusal.NotFound, "%s is not revoked", id)
		}
		r.SpiffeId, r.Reinstated = id, true
		r.CutoffUnix = max(i.o.Wall().Unix(), r.GetCutoffUnix()) + 1
		return r, saveRevocation(tx, i.o.Audit, r, audit.Entry{Kind: "svid.reinstate", Actor: actor, Detail: map[string]string{"spiffe_id": id}})
	})
}

// changeRevocation commits a change, even on a full store, and applies it to this host.
func (i *Issuer) changeRevocation(ctx context.Context, name string, change func(tx store.Tx, id string, previous *statev1.Revocation) (*statev1.Revocation, error)) (*donav1.IdentityInfo, error) {
	id, err := i.fullID(name)
	if err != nil {
		return nil, err
	}
	var info *donav1.IdentityInfo
	err = i.o.Store.Update(store.WithPriority(ctx, store.Critical), store.Hard, func(tx store.Tx) error {
		r, err := loadRevocation(tx, id)
		if err != nil {
			return err
		}
		if r, err = change(tx, id, r); err != nil {
			return err
		}
		issued, err := loadIssued(tx, id)
		info = describe(id, issued, r)
		return err
	})
	if err != nil {
		return nil, err
	}
	return info, i.refreshRevocations(ctx)
}

func saveRevocation(tx store.Tx, log *audit.Log, r *statev1.Revocation, entry audit.Entry) error {
	member := digest(r.GetSpiffeId())
	for _, key := range []string{revokedPrefix + member, revocationsKey} {
		if err := store.Save(tx, key, r); err != nil {
			return err
		}
	}
	if err := tx.IndexPut(revokedIndex, member, uint64(r.GetRevokedMs())); err != nil {
		return err
	}
	return log.Append(tx, audit.HostChain, entry)
}

// fullID expands a path to a SPIFFE ID. A path must have one of Dodona's own forms, so
// that a bare service name is an error and not a revocation without effect.
func (i *Issuer) fullID(name string) (string, error) {
	if !strings.Contains(name, ":") {
		id, err := ParsePath(i.o.TrustDomain, strings.TrimPrefix(name, "/"))
		if err != nil {
			return "", refusal.Field("spiffe_id", "is not a full SPIFFE ID, and as a path it %v", err)
		}
		return id.String(), nil
	}
	id, err := spiffeid.FromString(name)
	if err != nil || len(name) > MaxIDLen || id.Path() == "" || id.TrustDomain().Name() != i.o.TrustDomain {
		return "", refusal.Field("spiffe_id", "must be %s%s/<path>, got %s", scheme, i.o.TrustDomain, limits.Quote(name))
	}
	return id.String(), nil
}
