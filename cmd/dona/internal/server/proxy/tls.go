package proxy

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

	"github.com/dodona-project/dodona/internal/cadence"
	"github.com/dodona-project/dodona/sdk/shared/textfile"
)

// Certificate is a server certificate whose files are reloaded on change.
type Certificate struct {
	certFile, keyFile string
	loaded            []byte // contents of both files
	current           atomic.Pointer[tls.Certificate]
}

// LoadCertificate reads a PEM certificate chain and its key.
func LoadCertificate(certFile, keyFile string) (*Certificate, error) {
	c := &Certificate{certFile: certFile, keyFile: keyFile}
	if _, err := c.reload(); err != nil {
		return nil, err
	}
	return c, nil
}

func (c *Certificate) get(*tls.ClientHelloInfo) (*tls.Certificate, error) {
	return c.current.Load(), nil
}

func (c *Certificate) reload() (changed bool, err error) {
	cert, err := textfile.Read(c.certFile)
	if err != nil {
		return false, err
	}
	key, err := textfile.Read(c.keyFile)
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
	c.loaded = contents
	c.current.Store(&pair)
	return true, nil
}

func (c *Certificate) watch(ctx context.Context, log *slog.Logger) {
	var previous error
	for {
		select {
		case <-ctx.Done():
			return
		case <-cadence.Next(time.Second):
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

// UpstreamTLS verifies endpoints against the CAs in caFile, or the system's if it is
// empty. An empty serverName means the name of the service.
func UpstreamTLS(caFile, serverName string) (func(service string) *tls.Config, error) {
	config := &tls.Config{ServerName: serverName, MinVersion: tls.VersionTLS12}
	if caFile != "" {
		pem, err := textfile.Read(caFile)
		if err != nil {
			return nil, err
		}
		config.RootCAs = x509.NewCertPool()
		if !config.RootCAs.AppendCertsFromPEM(pem) {
			return nil, fmt.Errorf("%s contains no PEM certificate", caFile)
		}
	}
	return func(string) *tls.Config { return config }, nil
}
