package access

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strconv"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

const (
	tokenPrefix = "donaapi_" // followed by the ID, "_" and the secret
	tokenIndex  = "apitoken"
	idBytes     = 8
	maxTokens   = 1000

	day               = 24 * 60 * 60
	defaultTTLSeconds = 30 * day
	maxTTLSeconds     = 366 * day
)

func tokenKey(id string) string { return identity.APITokenKey(id) }

func validID(id string) bool {
	return len(id) == 2*idBytes && strings.Trim(id, "0123456789abcdef") == ""
}

// Tokens creates, lists, revokes and verifies API tokens. It is safe for concurrent use.
type Tokens struct {
	store store.Store
	audit *audit.Log
	cache tokenCache
}

// NewTokens returns the tokens of a store.
func NewTokens(st store.Store, log *audit.Log) *Tokens { return &Tokens{store: st, audit: log} }

func checkRequest(req *donav1.CreateApiTokenRequest) error {
	if err := refusal.Check("name", limits.Name(req.Name)); err != nil {
		return err
	}
	if req.Role != Admin && req.Role != Viewer && req.Role != Deployer && req.Role != Evaluator {
		return refusal.Field("role", "must be admin, viewer, deployer or evaluator, got %s", limits.QuoteOrEmpty(req.Role))
	}
	if req.ServerFlags && req.Role != Evaluator {
		return refusal.Field("server_flags", "applies only to the evaluator role")
	}
	if req.TtlSeconds > maxTTLSeconds {
		return refusal.Field("ttl_seconds", "must be at most %d (366 days), got %d", maxTTLSeconds, req.TtlSeconds)
	}
	return Scope(req.Services).check(req.Role)
}

// Create stores the hash of a new token and audits it in one transaction.
func (t *Tokens) Create(ctx context.Context, actor string, req *donav1.CreateApiTokenRequest) (*donav1.CreateApiTokenReply, error) {
	if err := checkRequest(req); err != nil {
		return nil, err
	}
	var id [idBytes]byte
	_, _ = rand.Read(id[:]) // never fails
	info := &donav1.ApiToken{Id: hex.EncodeToString(id[:]), Name: req.Name, Role: req.Role, Services: req.Services, CreatedBy: actor, ServerFlags: req.ServerFlags}
	text := tokenPrefix + info.Id + "_" + rand.Text()
	hash := sha256.Sum256([]byte(text))
	err := t.store.Update(ctx, store.Hard, func(tx store.Tx) error {
		if err := makeRoom(tx); err != nil {
			return err
		}
		now := time.Now()
		created, err := identity.APITokenCreationTime(tx, actor, now)
		if err != nil {
			return err
		}
		info.CreatedUnix = created
		info.ExpiresUnix = now.Unix() + int64(cmp.Or(req.TtlSeconds, defaultTTLSeconds))
		if err := store.Save(tx, tokenKey(info.Id), &statev1.ApiTokenState{Token: info, Hash: hash[:]}); err != nil {
			return err
		}
		if err := tx.IndexPut(tokenIndex, info.Id, uint64(info.ExpiresUnix)); err != nil {
			return err
		}
		return t.audit.Append(tx, audit.HostChain, audit.Entry{Kind: "apitoken.create", Actor: actor, Detail: map[string]string{
			"token_id": info.Id, "name": info.Name, "role": info.Role, "services": audit.Value(info.Services),
			"not_after_ms": strconv.FormatInt(info.ExpiresUnix*1000, 10), "server_flags": strconv.FormatBool(info.ServerFlags),
		}})
	})
	if err != nil {
		return nil, err
	}
	return &donav1.CreateApiTokenReply{Token: text, Info: info}, nil
}

// unexpired uses the host's clock, because the store's stays ahead after a step forward has been
// corrected. Only a token that was created in the future, by such a clock, also expires by it.
func unexpired(tx store.ReadTx, token *donav1.ApiToken) bool {
	now := time.Now().Unix()
	if token.GetCreatedUnix() > now {
		now = max(now, tx.Now().Unix())
	}
	return now < token.GetExpiresUnix()
}

// valid reports whether a stored token is neither expired nor revoked with its creator.
func valid(tx store.ReadTx, token *donav1.ApiToken) (bool, error) {
	revoked, err := identity.APITokenRevoked(tx, token)
	return !revoked && unexpired(tx, token), err
}

// makeRoom removes expired tokens and enforces the limit on the rest.
func makeRoom(tx store.Tx) error {
	entries, err := tx.Scan(tokenIndex, 0, store.MaxScore, 0)
	if err != nil {
		return err
	}
	for ; len(entries) > 0 && int64(entries[0].Score) <= time.Now().Unix(); entries = entries[1:] {
		if err := remove(tx, entries[0].Member); err != nil {
			return err
		}
	}
	if len(entries) >= maxTokens {
		return refusal.New(refusal.Exhausted, "the limit of %d API tokens is reached; revoke unused tokens", maxTokens)
	}
	return nil
}

func remove(tx store.Tx, id string) error {
	if err := tx.Delete(tokenKey(id)); err != nil {
		return err
	}
	return tx.IndexDelete(tokenIndex, id)
}

// List returns the valid tokens. A corrupt one has only its ID and expiry.
func (t *Tokens) List(ctx context.Context) ([]*donav1.ApiToken, error) { return t.list(ctx, valid) }

// RevokeCreatedBy revokes the tokens that end with an identity. They are invalid from the moment
// that it is revoked; this records their end, and takes it past this host's cache.
func (t *Tokens) RevokeCreatedBy(ctx context.Context, actor, creator string) error {
	ended, err := t.list(ctx, func(_ store.ReadTx, token *donav1.ApiToken) (bool, error) {
		return token.GetCreatedBy() == creator && identity.EndsWithCreator(token), nil
	})
	for _, token := range ended {
		if err := t.Revoke(ctx, actor, token.Id); err != nil && !refusal.Is(err, refusal.NotFound) {
			return err
		}
	}
	return err
}

func (t *Tokens) list(ctx context.Context, selects func(store.ReadTx, *donav1.ApiToken) (bool, error)) (tokens []*donav1.ApiToken, err error) {
	err = t.store.View(ctx, func(tx store.ReadTx) error {
		tokens = nil
		entries, err := tx.Scan(tokenIndex, 0, store.MaxScore, 0)
		if err != nil {
			return err
		}
		if err := store.Fetch(tx, entries, tokenKey); err != nil {
			return err
		}
		for _, e := range entries {
			var state statev1.ApiTokenState
			if _, err := store.Load(tx, tokenKey(e.Member), &state); errors.Is(err, store.ErrDamaged) {
				state.Token = &donav1.ApiToken{Id: e.Member, ExpiresUnix: int64(e.Score)}
			} else if err != nil {
				return err
			}
			selected, err := selects(tx, state.Token)
			if err != nil {
				return err
			}
			if selected {
				tokens = append(tokens, state.Token)
			}
		}
		return nil
	})
	return tokens, err
}

// Revoke deletes a token, even a corrupt one. This host rejects it immediately, and
// other hosts after [Recheck].
func (t *Tokens) Revoke(ctx context.Context, actor, id string) error {
	if !validID(id) { // not quoted, because it may be the secret
		return refusal.Field("id", "must be the 16-digit hex ID shown by dona token list")
	}
	defer t.cache.forget(id)
	return store.Prioritized(t.store, store.Critical).Update(ctx, store.Hard, func(tx store.Tx) error {
		var state statev1.ApiTokenState
		switch version, err := store.Load(tx, tokenKey(id), &state); {
		case errors.Is(err, store.ErrDamaged):
			state.Reset()
		case err != nil:
			return err
		case version == 0:
			return refusal.New(refusal.NotFound, "API token %s not found; it may be expired or already revoked", id)
		}
		if err := remove(tx, id); err != nil {
			return err
		}
		return t.audit.Append(tx, audit.HostChain, audit.Entry{Kind: "apitoken.revoke", Actor: actor, Detail: map[string]string{
			"token_id": id, "name": state.Token.GetName(),
		}})
	})
}
