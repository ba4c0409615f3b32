// Package signingkey writes the keys that sign cluster plugins, and names their default locations.
// dona-host init, dona setup and dona plugin cluster share it. Package lock reads the keys.
package signingkey

import (
	"cmp"
	"crypto/ed25519"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"os"
)

const (
	// PrivateName is the private key's name in the admin directory that dona-host init creates.
	PrivateName = "plugin-signing.key"
	// MachineFile is the private key that dona setup creates. Only root can read it.
	MachineFile = "/etc/dona/" + PrivateName
	// TrustedFile has the public keys of a host without plugins.signing_keys_file, relative to its
	// data directory. It is next to the CA key, so that backups and new hosts get both.
	TrustedFile = "ca/plugin-signing.pub"
)

// WritePrivate creates a file that only its owner can read. It never replaces a file.
func WritePrivate(name string, key ed25519.PrivateKey) error {
	der, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return err
	}
	return create(name, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der}), 0o600)
}

// WritePublic creates a file that everyone may read. It never replaces a file.
func WritePublic(name string, key ed25519.PublicKey) error {
	return create(name, EncodePublic(key), 0o644)
}

// EncodePublic returns keys in the format of plugins.signing_keys_file.
func EncodePublic(keys ...ed25519.PublicKey) (text []byte) {
	for _, key := range keys {
		der, _ := x509.MarshalPKIXPublicKey(key) // fails only for an unsupported type
		text = append(text, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: der})...)
	}
	return text
}

func create(name string, text []byte, mode os.FileMode) error {
	f, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|os.O_EXCL, mode)
	if err != nil {
		return err
	}
	_, err = f.Write(text)
	if err = cmp.Or(err, f.Sync(), f.Close()); err != nil {
		return errors.Join(err, os.Remove(name))
	}
	return nil
}
