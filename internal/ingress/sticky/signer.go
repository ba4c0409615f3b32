package sticky

import (
	"cmp"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"sync"
	"sync/atomic"
)

// Signer signs the cookie fields of one service. It is safe for concurrent use.
type Signer struct {
	prefix  string // of the service's tags
	current atomic.Pointer[signingKey]
}

// NewSigner returns a Signer that uses a random key of this process until [Signer.SetKey].
func NewSigner(service string) *Signer {
	sum := sha256.Sum256([]byte(service))
	return &Signer{prefix: hex.EncodeToString(sum[:4])}
}

// SetKey replaces the key, unless the new one is empty.
func (s *Signer) SetKey(key []byte) {
	if len(key) > 0 {
		s.current.Store(&signingKey{key: key})
	}
}

// Key returns the key that was set, or nil.
func (s *Signer) Key() []byte {
	if current := s.current.Load(); current != nil {
		return current.key
	}
	return nil
}

func (s *Signer) inUse() *signingKey { return cmp.Or(s.current.Load(), processKey) }

// signature is the start of an HMAC, in hexadecimal.
type signature [20]byte

func (s signature) matches(text string) bool { return hmac.Equal(s[:], []byte(text)) }

// signingKey signs the fields of sticky cookies with one key. It reuses its HMACs, because
// preparing one costs more than a signature.
type signingKey struct {
	key  []byte
	idle sync.Pool // of *keyedHMAC
}

type keyedHMAC struct {
	hash.Hash
	buffer []byte
}

// processKey is used while a service's snapshot has no key.
var processKey = &signingKey{key: []byte(rand.Text())}

// sign signs the concatenation of the parts.
func (s *signingKey) sign(parts ...string) (result signature) {
	mac, reused := s.idle.Get().(*keyedHMAC)
	if !reused {
		mac = &keyedHMAC{Hash: hmac.New(sha256.New, s.key)}
	}
	defer s.idle.Put(mac)
	text := mac.buffer[:0]
	for _, part := range parts {
		text = append(text, part...)
	}
	mac.Reset()
	mac.Write(text)
	mac.buffer = mac.Sum(text[:0])
	hex.Encode(result[:], mac.buffer[:len(result)/2])
	return result
}
