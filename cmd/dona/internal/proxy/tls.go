package proxy

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"

	"github.com/dodona-project/dodona/internal/text/textfile"
)

// UpstreamTLS verifies endpoints against the CAs in caFile, or the system's if it is
// empty. An empty serverName means the name of the service.
func UpstreamTLS(caFile, serverName string) (func(service string) *tls.Config, error) {
	config := &tls.Config{ServerName: serverName, MinVersion: tls.VersionTLS12}
	if caFile != "" {
		pem, err := textfile.ReadPEM(caFile)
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
