// Package preview defines the tokens that select a rollout's canary, and the names under which
// HTTP carries them. The host signs a token, the CLI prints it and an ingress verifies it.
package preview

import (
	"crypto/hmac"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// Header carries the token in a request. In a response from Path, its value is Supported.
	Header = "Dona-Preview"
	// Supported shows that a proxy with previews has responded, and not the application.
	Supported = "supported"
	// VariantHeader names the canary in the response to a valid token.
	VariantHeader = "Dona-Preview-Variant"
	// Path ends the path of a link. The token is the link's fragment, which browsers do not send,
	// so no server on the way can log it.
	Path = "/_dona/preview"
	// ExitQuery, as the whole query of any URL, deletes the cookie.
	ExitQuery = "dona_preview=exit"
	// CookiePrefix starts the name of every service's preview cookie.
	CookiePrefix = "dona_preview_"
)

// The errors of [Verify].
var (
	ErrInvalid = errors.New("the preview token is invalid, or belongs to another service")
	ErrEnded   = errors.New("the rollout of this preview has ended")
)

// CookieName differs between services, because several can share a host name.
func CookieName(service string) string { return CookiePrefix + shortHash(service) }

// Token returns ROLLOUT.SIGNATURE, where ROLLOUT is a hash of the target.
func Token(key []byte, service string, target *donav1.PreviewTarget) string {
	rollout := hashOf(target)
	return rollout + "." + sign(key, service, rollout)
}

// Verify checks a token against the running rollout, which is nil if there is none.
func Verify(token string, key []byte, service string, running *donav1.PreviewTarget) error {
	rollout, signature, _ := strings.Cut(token, ".")
	if len(key) == 0 || !hmac.Equal([]byte(signature), []byte(sign(key, service, rollout))) {
		return ErrInvalid
	}
	if running == nil || rollout != hashOf(running) {
		return ErrEnded
	}
	return nil
}

// sign shares its key with sticky cookies. Their signed text starts with a hexadecimal digit, so a
// visitor cannot obtain this signature from one.
func sign(key []byte, service, rollout string) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte("preview\x00" + service + "\x00" + rollout))
	return hex.EncodeToString(mac.Sum(nil)[:16])
}

func hashOf(target *donav1.PreviewTarget) string {
	return shortHash(target.RolloutId + "\x00" + target.Variant)
}

func shortHash(text string) string {
	sum := sha256.Sum256([]byte(text))
	return hex.EncodeToString(sum[:8])
}
