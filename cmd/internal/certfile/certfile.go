// Package certfile serves a TLS certificate from PEM files and reloads it when they change.
// dona proxy and proxy-gateway use it for their listeners.
package certfile

import (
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log/slog"
	"slices"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/process/polling"
	"github.com/dodona-project/dodona/internal/text/textfile"
)

// Certificate is a server certificate whose files are reloaded on change.
type Certificate struct {
	// KeepValid rejects a replacement that has expired or is not valid yet, while the current
	// certificate is valid. Set it before Watch.
	KeepValid bool

	certFile, keyFile string
	loaded            []byte // contents of both files
	current           atomic.Pointer[tls.Certificate]
}

// Load reads a PEM certificate chain and its key.
func Load(certFile, keyFile string) (*Certificate, error) {
	c := &Certificate{certFile: certFile, keyFile: keyFile}
	if _, err := c.reload(); err != nil {
		return nil, err
	}
	return c, nil
}

// Leaf returns the current certificate.
func (c *Certificate) Leaf() *x509.Certificate { return c.current.Load().Leaf }

// CheckDates returns an error if a certificate has expired or is not valid yet.
func CheckDates(leaf *x509.Certificate) error {
	if now := time.Now(); now.Before(leaf.NotBefore) || now.After(leaf.NotAfter) {
		return fmt.Errorf("the certificate is valid only from %s to %s", leaf.NotBefore.Format(time.RFC3339), leaf.NotAfter.Format(time.RFC3339))
	}
	return nil
}

// Get is for tls.Config.GetCertificate.
func (c *Certificate) Get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return c.current.Load(), nil
}

func (c *Certificate) reload() (changed bool, err error) {
	cert, err := textfile.ReadPEM(c.certFile)
	if err != nil {
		return false, err
	}
	key, err := textfile.ReadPEM(c.keyFile)
	if err != nil {
		return false, err
	}
	contents := slices.Concat(cert, key)
	if c.loaded != nil && bytes.Equal(contents, c.loaded) {
		return false, nil
	}
	pair, err := tls.X509KeyPair(cert, key)
	if err != nil {
		return false, err
	}
	if err := CheckDates(pair.Leaf); c.KeepValid && err != nil && CheckDates(c.Leaf()) == nil {
		return false, err
	}
	c.loaded = contents
	c.current.Store(&pair)
	return true, nil
}

// Watch reloads the files every second until ctx ends. An invalid pair is logged and ignored.
func (c *Certificate) Watch(ctx context.Context, log *slog.Logger) {
	var previous error
	for {
		select {
		case <-ctx.Done():
			return
		case <-polling.Next(time.Second):
		}
		changed, err := c.reload()
		if changed {
			log.Info("TLS certificate reloaded", "file", c.certFile)
		}
		if err != nil && (previous == nil || previous.Error() != err.Error()) {
			log.Warn("invalid TLS certificate or key; keeping the previous pair", "file", c.certFile, "error", err)
		}
		previous = err
	}
}
