package svid

import (
	"crypto/x509"
	"encoding/pem"
)

// This file converts private keys to PKCS#8, the only encoding that go-spiffe reads.
// Package svidfile, the gateway and the checker call it to load an identity.

// ToPKCS8 converts a PEM file with a PKCS#1 or SEC 1 key, as cert-manager and OpenSSL
// write them. Any other input is returned unchanged, for the caller's parser to report.
func ToPKCS8(data []byte) []byte {
	for block, rest := pem.Decode(data); block != nil; block, rest = pem.Decode(rest) {
		var key any
		var err error
		switch block.Type {
		case "RSA PRIVATE KEY":
			key, err = x509.ParsePKCS1PrivateKey(block.Bytes)
		case "EC PRIVATE KEY":
			key, err = x509.ParseECPrivateKey(block.Bytes)
		default:
			continue
		}
		if err != nil {
			break
		}
		if der, err := x509.MarshalPKCS8PrivateKey(key); err == nil {
			return pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: der})
		}
	}
	return data
}
