package identity

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	issuedIndex  = "issued"
	issuedPrefix = "identity/issued/"
	maxListed    = 10_000
)

// ListIdentities returns the identities that are revoked or have an unexpired SVID.
func (i *Issuer) ListIdentities(ctx context.Context) (reply *donav1.ListIdentitiesReply, err error) {
	now := i.o.Wall() // scan bounds must be the same in every run of a transaction
	err = i.o.Store.View(ctx, func(tx store.ReadTx) error {
		reply = new(donav1.ListIdentitiesReply)
		revoked, err := loadRevocations(tx)
		if err != nil {
			return err
		}
		err = scanRecords(tx, issuedIndex, issuedPrefix, now.UnixMilli(), store.MaxScore, maxListed+1, func(member string, record store.Record) error {
			if reply.Truncated = len(reply.Identities) == maxListed; reply.Truncated {
				return nil
			}
			var issued statev1.IssuedIdentity
			if err := store.Parse(issuedPrefix+member, record, &issued); err != nil {
				return err
			}
			reply.Identities = append(reply.Identities, describe(issued.GetSpiffeId(), &issued, revoked[member]))
			delete(revoked, member)
			return nil
		})
		for _, r := range revoked {
			if inForce(r) {
				reply.Identities = append(reply.Identities, describe(r.GetSpiffeId(), nil, r))
			}
		}
		return err
	})
	slices.SortFunc(reply.GetIdentities(), func(a, b *donav1.IdentityInfo) int { return cmp.Compare(a.GetSpiffeId(), b.GetSpiffeId()) })
	return reply, err
}

func describe(id string, issued *statev1.IssuedIdentity, r *statev1.Revocation) *donav1.IdentityInfo {
	info := &donav1.IdentityInfo{SpiffeId: id, ExpiresUnix: issued.GetExpiresMs() / 1000, EnrolledBy: issued.GetEnrolledBy()}
	if inForce(r) {
		info.RevokedUnix, info.RevokedBy, info.Reason = max(r.GetRevokedMs()/1000, 1), r.GetRevokedBy(), r.GetReason()
	}
	return info
}

// ListTokens returns the bootstrap tokens that can still be redeemed.
func (i *Issuer) ListTokens(ctx context.Context) (reply *donav1.ListTokensReply, err error) {
	err = i.o.Store.View(ctx, func(tx store.ReadTx) error {
		reply = new(donav1.ListTokensReply)
		revoked, err := loadRevocations(tx)
		if err != nil {
			return err
		}
		return scanRecords(tx, tokenIndex, tokenKey(""), 0, store.MaxScore, 0, func(id string, record store.Record) error {
			t := new(statev1.Token)
			if err := store.Parse(tokenKey(id), record, t); err != nil {
				return err
			}
			if _, ended, err := creatingAPIToken(tx, t.GetCreatedBy()); ended || err != nil {
				return err
			}
			if t.GetExpiresMs() > tx.Now().UnixMilli() && !revokesToken(revoked[digest(t.GetSpiffeId())], t) && !revokesToken(revoked[digest(t.GetCreatedBy())], t) {
				reply.Tokens = append(reply.Tokens, &donav1.BootstrapTokenInfo{
					TokenId: id, SpiffeId: t.GetSpiffeId(), ExpiresUnix: t.GetExpiresMs() / 1000, UsesLeft: t.GetUses(), CreatedBy: t.GetCreatedBy(),
				})
			}
			return nil
		})
	})
	return reply, err
}

// loadIssued treats a corrupt record as absent: it must not block renewal or revocation.
func loadIssued(tx store.ReadTx, id string) (*statev1.IssuedIdentity, error) {
	issued := new(statev1.IssuedIdentity)
	_, err := store.Load(tx, issuedPrefix+digest(id), issued)
	if errors.Is(err, store.ErrDamaged) {
		return new(statev1.IssuedIdentity), nil
	}
	return issued, err
}

// recordIssued updates the inventory. enrolledBy is empty for a renewal.
func (i *Issuer) recordIssued(tx store.Tx, id, enrolledBy string, expires time.Time) error {
	issued, err := loadIssued(tx, id)
	if err != nil || enrolledBy == "" && expires.UnixMilli() <= issued.GetExpiresMs() {
		return err
	}
	if issued.GetSpiffeId() == "" {
		if err := i.pruneIssued(tx); err != nil {
			return err
		}
	}
	issued.SpiffeId, issued.EnrolledBy = id, cmp.Or(enrolledBy, issued.GetEnrolledBy())
	issued.ExpiresMs = max(issued.GetExpiresMs(), expires.UnixMilli())
	if err := store.Save(tx, issuedPrefix+digest(id), issued); err != nil {
		return err
	}
	return tx.IndexPut(issuedIndex, digest(id), uint64(issued.GetExpiresMs()))
}

// pruneIssued removes a few expired identities for each new one, which bounds the inventory.
func (i *Issuer) pruneIssued(tx store.Tx) error {
	oldest, err := tx.Scan(issuedIndex, 0, store.MaxScore, 4)
	if err != nil {
		return err
	}
	for _, e := range oldest {
		if int64(e.Score) > i.o.Wall().Add(-max(time.Hour, i.o.RenewGrace)).UnixMilli() {
			break
		}
		if err := tx.Delete(issuedPrefix + e.Member); err != nil {
			return err
		}
		if err := tx.IndexDelete(issuedIndex, e.Member); err != nil {
			return err
		}
	}
	return nil
}

// scanRecords visits the record prefix+member of each index member with a score between
// from and to.
func scanRecords(tx store.ReadTx, index, prefix string, from int64, to uint64, limit int, visit func(member string, record store.Record) error) error {
	entries, err := tx.Scan(index, uint64(max(from, 0)), to, limit)
	if err != nil || len(entries) == 0 {
		return err
	}
	keys := make([]string, len(entries))
	for n, e := range entries {
		keys[n] = prefix + e.Member
	}
	records, err := tx.GetMany(keys...)
	if err != nil {
		return err
	}
	for n, record := range records {
		if !record.Exists() {
			continue
		}
		if err := visit(entries[n].Member, record); err != nil {
			return err
		}
	}
	return nil
}
