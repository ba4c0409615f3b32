// Package mtls sets up mutual TLS with a plugin process. The host and the conformance suite use it
// instead of go-plugin's AutoMTLS, whose P-521 certificate BoringSSL, and so pip's grpcio, rejects.
package mtls

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"fmt"
	"time"
)

const serverName = "localhost"

// A Client is the host's identity for one plugin process. Its key never leaves this process.
type Client struct {
	// Config is go-plugin's TLSConfig. go-plugin sets RootCAs to the certificate in the
	// plugin's handshake line, so processes cannot share it.
	Config *tls.Config
	// Env is the entry of the plugin's environment that has the certificate to trust.
	Env string
}

// NewClient creates a P-256 key and its certificate. Apart from the curve, the certificate is
// that of AutoMTLS, because a plugin loads it as a CA.
func NewClient() (Client, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return Client{}, fmt.Errorf("create the host's key: %w", err)
	}
	now := time.Now()
	template := &x509.Certificate{
		Subject:               pkix.Name{CommonName: serverName, Organization: []string{"HashiCorp"}},
		DNSNames:              []string{serverName},
		ExtKeyUsage:           []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth, x509.ExtKeyUsageServerAuth},
		KeyUsage:              x509.KeyUsageDigitalSignature | x509.KeyUsageKeyEncipherment | x509.KeyUsageKeyAgreement | x509.KeyUsageCertSign,
		BasicConstraintsValid: true,
		IsCA:                  true,
		NotBefore:             now.Add(-30 * time.Second),
		NotAfter:              now.AddDate(30, 0, 0),
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	if err != nil {
		return Client{}, fmt.Errorf("create the host's certificate: %w", err)
	}
	return Client{
		Config: &tls.Config{
			Certificates: []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: key}},
			ClientAuth:   tls.RequireAndVerifyClientCert, // go-plugin's broker would serve with it
			MinVersion:   tls.VersionTLS12,
			ServerName:   serverName,
		},
		Env: "PLUGIN_CLIENT_CERT=" + string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})),
	}, nil
}
