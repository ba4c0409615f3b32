package lock

import (
	"bytes"
	"crypto/ed25519"
	"crypto/sha256"
	"crypto/x509"
	"encoding/pem"
	"fmt"

	"github.com/dodona-project/dodona/internal/text/secretfile"
)

const maxKeyFile = 64 << 10

// KeyID is the short name of a public key in messages and the audit log.
func KeyID(key ed25519.PublicKey) string {
	sum := sha256.Sum256(key)
	return fmt.Sprintf("%x", sum[:8])
}

// ReadPrivateKey reads an Ed25519 key in PKCS #8 PEM.
func ReadPrivateKey(path string) (ed25519.PrivateKey, error) {
	text, err := secretfile.ReadKey(path, maxKeyFile)
	if err != nil {
		return nil, err
	}
	if block, _ := pem.Decode(text); block != nil {
		parsed, _ := x509.ParsePKCS8PrivateKey(block.Bytes)
		if key, ok := parsed.(ed25519.PrivateKey); ok {
			return key, nil
		}
	}
	return nil, fmt.Errorf("%s is not an unencrypted Ed25519 private key in PEM; create one with dona plugin cluster keygen", path)
}

// ReadPublicKeys reads a PEM file of Ed25519 public keys. An empty path or file has none.
func ReadPublicKeys(path string) (keys []ed25519.PublicKey, err error) {
	if path == "" {
		return nil, nil
	}
	text, err := secretfile.ReadPublic(path, maxKeyFile)
	if err != nil {
		return nil, err
	}
	for block, rest := pem.Decode(text); block != nil; block, rest = pem.Decode(rest) {
		parsed, _ := x509.ParsePKIXPublicKey(block.Bytes)
		key, ok := parsed.(ed25519.PublicKey)
		if !ok {
			return nil, fmt.Errorf("%s: PEM block %d (%.40s) is not an Ed25519 public key", path, len(keys)+1, block.Type)
		}
		keys = append(keys, key)
	}
	// pem.Decode skips a corrupt block, which would silently revoke its key.
	if len(keys) != bytes.Count(text, []byte("-----BEGIN")) || len(keys) == 0 && len(bytes.TrimSpace(text)) > 0 {
		return nil, fmt.Errorf("%s is not valid PEM", path)
	}
	return keys, nil
}
