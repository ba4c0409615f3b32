package identity

import (
	"cmp"
	"errors"
	"strings"
	"time"

	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A revocation ends the admin API tokens that the identity has created, and an API token's end
// takes its bootstrap tokens with it. Both are derived on each use, so they also hold for
// revocations by earlier releases and for tokens that a restore brings back. Package access
// writes the API tokens.

const apiTokenActorPrefix = "apitoken:"

// APITokenKey names the record of an API token.
func APITokenKey(id string) string { return "apitoken/" + id }

// APITokenActor names the holder of an API token in audit entries and as a creator.
func APITokenActor(token *donav1.ApiToken) string {
	return apiTokenActorPrefix + token.GetName() + "/" + token.GetId()
}

// EndsWithCreator reports whether revoking a token's creator ends it. The other roles
// belong to jobs and dashboards, which must survive the departure of whoever set them up.
func EndsWithCreator(token *donav1.ApiToken) bool { return token.GetRole() == string(Admin) }

// APITokenRevoked reports whether the revocation of its creator has ended an API token.
// A reinstatement does not bring it back.
func APITokenRevoked(tx store.ReadTx, token *donav1.ApiToken) (bool, error) {
	if !EndsWithCreator(token) {
		return false, nil
	}
	r, err := loadRevocation(tx, token.GetCreatedBy())
	return inForce(r) || token.GetCreatedUnix() < r.GetCutoffUnix(), err
}

// APITokenCreationTime returns the time to record for an API token that is created now, which is
// not before the cutoff of its creator's reinstatement. It rejects a revoked creator.
func APITokenCreationTime(tx store.ReadTx, creator string, now time.Time) (unix int64, err error) {
	r, err := loadRevocation(tx, creator)
	if inForce(r) {
		return 0, refusal.New(refusal.Denied, "%s is revoked", creator)
	}
	return max(now.Unix(), r.GetCutoffUnix()), err
}

// creatingAPIToken returns the API token that an actor names, or nil for another kind of actor.
// ended is true if that token is revoked, corrupt or no longer stored.
func creatingAPIToken(tx store.ReadTx, actor string) (token *donav1.ApiToken, ended bool, err error) {
	if !strings.HasPrefix(actor, apiTokenActorPrefix) {
		return nil, false, nil
	}
	var state statev1.ApiTokenState
	_, err = store.Load(tx, APITokenKey(actor[strings.LastIndexByte(actor, '/')+1:]), &state)
	if errors.Is(err, store.ErrDamaged) {
		return nil, true, nil
	}
	if err != nil || state.Token == nil {
		return nil, true, err
	}
	ended, err = APITokenRevoked(tx, state.Token)
	return state.Token, ended, err
}

// checkCreator returns errToken if a bootstrap token was created by an API token that has ended.
func checkCreator(tx store.ReadTx, token *statev1.Token) error {
	_, ended, err := creatingAPIToken(tx, token.GetCreatedBy())
	if ended {
		return cmp.Or[error](err, errToken)
	}
	return err
}

// limitToCreator shortens the lifetime of a bootstrap token to that of the API token that creates it.
func (i *Issuer) limitToCreator(tx store.ReadTx, actor string, ttl time.Duration) (time.Duration, error) {
	creator, ended, err := creatingAPIToken(tx, actor)
	switch {
	case err != nil:
		return 0, err
	case ended:
		return 0, refusal.New(refusal.Denied, "the API token is invalid, expired or revoked")
	case creator == nil:
		return ttl, nil
	}
	return min(ttl, time.Unix(creator.GetExpiresUnix(), 0).Sub(i.o.Wall())), nil
}
