package access

import (
	"context"
	"crypto/sha256"
	"crypto/subtle"
	"errors"
	"maps"
	"strings"
	"sync"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"

	"github.com/dodona-project/dodona/host/store"
)

// Recheck is how long a verified token is trusted without reading the store.
const Recheck = time.Second

// maxIdle is how long an unused token stays in the cache.
const maxIdle = 5 * time.Minute

// ErrInvalidToken does not reveal whether a token ever existed.
var ErrInvalidToken = errors.New("the API token is invalid, expired or revoked")

// IsToken distinguishes API tokens from other bearer credentials.
func IsToken(text string) bool { return strings.HasPrefix(text, tokenPrefix) }

// Verify returns what a bearer credential grants. It calls throttle before it reads
// the store for an unknown credential, and returns its error.
//
// While the store is unavailable, only viewer and evaluator tokens that are in regular
// use stay valid, so that monitoring and flags survive the outage.
func (t *Tokens) Verify(ctx context.Context, text string, throttle func() error) (*donav1.ApiToken, error) {
	id, _, _ := strings.Cut(strings.TrimPrefix(text, tokenPrefix), "_")
	if !IsToken(text) || !validID(id) {
		return nil, ErrInvalidToken
	}
	hash, now := sha256.Sum256([]byte(text)), time.Now()
	cached, epoch := t.cache.get(hash, now)
	if cached.token == nil {
		if err := throttle(); err != nil {
			return nil, err
		}
	} else if now.Sub(cached.at) < Recheck {
		return cached.token, nil
	}
	token, err := t.load(ctx, id, hash)
	switch {
	case errors.Is(err, ErrInvalidToken) && cached.token != nil:
		t.cache.forget(id)
	case (cached.token.GetRole() == Viewer || cached.token.GetRole() == Evaluator) &&
		(errors.Is(err, store.ErrUnavailable) || errors.Is(err, store.ErrForeign)):
		token, err = cached.token, nil
	}
	if err != nil {
		return nil, err
	}
	t.cache.put(hash, cachedToken{token, now}, epoch)
	return token, nil
}

func (t *Tokens) load(ctx context.Context, id string, hash tokenHash) (token *donav1.ApiToken, err error) {
	err = t.store.View(ctx, func(tx store.ReadTx) error {
		var state statev1.ApiTokenState
		if _, err := store.Load(tx, tokenKey(id), &state); err != nil {
			return err
		}
		token = nil
		if subtle.ConstantTimeCompare(hash[:], state.Hash) != 1 {
			return nil
		}
		isValid, err := valid(tx, state.Token)
		if isValid {
			token = state.Token
		}
		return err
	})
	if err == nil && token == nil {
		err = ErrInvalidToken
	}
	return token, err
}

type tokenHash = [sha256.Size]byte

type cachedToken struct {
	token *donav1.ApiToken
	at    time.Time
}

func (c cachedToken) stale(now time.Time) bool {
	return now.Sub(c.at) > maxIdle || now.Unix() >= c.token.GetExpiresUnix()
}

// tokenCache holds verified tokens only, so unauthenticated callers cannot grow it.
type tokenCache struct {
	mu     sync.Mutex
	tokens map[tokenHash]cachedToken
	epoch  uint64 // counts removals, so that a slow read cannot undo one
}

func (c *tokenCache) get(hash tokenHash, now time.Time) (_ cachedToken, epoch uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if cached := c.tokens[hash]; !cached.stale(now) {
		return cached, c.epoch
	}
	return cachedToken{}, c.epoch
}

func (c *tokenCache) put(hash tokenHash, cached cachedToken, epoch uint64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if epoch != c.epoch {
		return
	}
	if c.tokens == nil {
		c.tokens = map[tokenHash]cachedToken{}
	}
	if _, known := c.tokens[hash]; !known {
		maps.DeleteFunc(c.tokens, func(_ tokenHash, old cachedToken) bool { return old.stale(cached.at) })
	}
	c.tokens[hash] = cached
}

func (c *tokenCache) forget(id string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.epoch++
	maps.DeleteFunc(c.tokens, func(_ tokenHash, cached cachedToken) bool { return cached.token.Id == id })
}
