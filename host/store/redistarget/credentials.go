package redistarget

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"os"
	"strings"

	"github.com/dodona-project/dodona/internal/text/secretfile"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

// maxSecret limits a password file. A larger file is most likely the wrong one.
const maxSecret = 4 << 10

// A PasswordError reports an unusable password file. No command was sent.
type PasswordError struct{ error }

func (e *PasswordError) Unwrap() error { return e.error }

// ReadPassword returns the password in a file, or "" if name is empty. key is the
// setting that errors refer to.
func ReadPassword(key, name string) (string, error) {
	if name == "" {
		return "", nil
	}
	invalid := func(format string, args ...any) error {
		return &PasswordError{fmt.Errorf("%s: "+format, append([]any{key}, args...)...)}
	}
	info, err := os.Stat(name)
	if err != nil {
		return "", invalid("%w", err)
	}
	if !info.Mode().IsRegular() || info.Size() > maxSecret {
		return "", invalid("%s must be a regular file containing a password of at most %d bytes", name, maxSecret)
	}
	text, err := secretfile.Read(name, maxSecret)
	if err != nil {
		return "", invalid("%w", err)
	}
	secret := textfile.TrimBlankLines(string(text))
	if secret == "" || strings.ContainsAny(secret, "\r\n\x00") {
		return "", invalid("%s must contain exactly one line with the password", name)
	}
	return secret, nil
}

// TLSConfig returns the target's TLS settings, or nil if it does not use TLS.
func TLSConfig(t *Target) (*tls.Config, error) {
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
	text, err := textfile.ReadPEM(t.CAFile)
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
	key, err := secretfile.ReadKey(t.KeyFile, maxPEM)
	if err != nil {
		return nil, fmt.Errorf("store.redis.key_file: %w", err)
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return nil, fmt.Errorf("store.redis.cert_file: cannot use %s with the key %s: %w", t.CertFile, t.KeyFile, err)
	}
	return &pair, nil
}
