package dona

import (
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"encoding/hex"
	"hash"
	"sync"
)

// signature is the start of an HMAC, in hexadecimal.
type signature [20]byte

func (s signature) matches(text string) bool { return hmac.Equal(s[:], []byte(text)) }

// cookieSigner signs the fields of sticky cookies with one key. It reuses its HMACs, because
// preparing one costs more than a signature.
type cookieSigner struct {
	key  []byte
	idle sync.Pool // of *keyedHMAC
}

type keyedHMAC struct {
	hash.Hash
	buffer []byte
}

// processSigner is used while a service's snapshot has no key, as from an older host.
var processSigner = &cookieSigner{key: []byte(rand.Text())}

// sign signs the concatenation of the parts.
func (s *cookieSigner) sign(parts ...string) (result signature) {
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

// tagPrefix returns the text with which the cookie tags of a service start.
func tagPrefix(service string) string {
	sum := sha256.Sum256([]byte(service))
	return hex.EncodeToString(sum[:4])
}
