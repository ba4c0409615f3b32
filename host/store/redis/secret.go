package redis

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"

	"github.com/dodona-project/dodona/sdk/shared/secretfile"
	"github.com/dodona-project/dodona/sdk/shared/textfile"
)

// maxSecret is more than any password; a file above it is another file.
const maxSecret = 4 << 10

// secretError is one of a file with a secret: nothing was sent without it.
type secretError struct{ error }

func (e *secretError) Unwrap() error { return e.error }

// readSecret returns what a password file holds, without its line break. No file,
// no password. key is the setting that names it.
func readSecret(key, name string) (string, error) {
	if name == "" {
		return "", nil
	}
	refuse := func(format string, args ...any) error {
		return &secretError{fmt.Errorf("%s: "+format, append([]any{key}, args...)...)}
	}
	info, err := os.Stat(name)
	if err != nil {
		return "", refuse("%w", err)
	}
	if !info.Mode().IsRegular() || info.Size() > maxSecret {
		return "", refuse("%s must be a regular file containing a password of at most %d bytes", name, maxSecret)
	}
	text, err := secretfile.Read(name, maxSecret)
	if err != nil {
		return "", refuse("%w", err)
	}
	secret := textfile.TrimBlankLines(string(text))
	if secret == "" || strings.ContainsAny(secret, "\r\n\x00") {
		return "", refuse("%s must contain exactly one line with the password", name)
	}
	return secret, nil
}

// tls returns the TLS settings, nil without TLS.
func (t *Target) tls() (*tls.Config, error) {
	if !t.TLS {
		return nil, nil
	}
	c := &tls.Config{MinVersion: tls.VersionTLS12, ServerName: t.ServerName}
	if t.CertFile != "" {
		if _, err := t.clientCertificate(nil); err != nil {
			return nil, err
		}
		c.GetClientCertificate = t.clientCertificate
	}
	if t.CAFile == "" {
		return c, nil
	}
	text, err := textfile.Read(t.CAFile)
	if err != nil {
		return nil, fmt.Errorf("store.redis.ca_file: %w", err)
	}
	c.RootCAs = x509.NewCertPool()
	if !c.RootCAs.AppendCertsFromPEM(text) {
		return nil, fmt.Errorf("store.redis.ca_file: %s contains no PEM certificate", t.CAFile)
	}
	return c, nil
}

// clientCertificate reads the files for each handshake, so that they can be rotated.
func (t *Target) clientCertificate(*tls.CertificateRequestInfo) (*tls.Certificate, error) {
	const maxPEM = 1 << 20
	cert, err := secretfile.ReadPublic(t.CertFile, maxPEM)
	if err != nil {
		return nil, fmt.Errorf("store.redis.cert_file: %w", err)
	}
	key, err := secretfile.Read(t.KeyFile, maxPEM)
	if err != nil {
		return nil, fmt.Errorf("store.redis.key_file: %w", err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("store.redis.cert_file: cannot use %s with the key %s: %w", t.CertFile, t.KeyFile, err)
	}
	return &pair, nil
}
