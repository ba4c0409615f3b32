package reach

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"net"
)

// TLS is how a probe speaks TLS, as configurations have it.
type TLS struct {
	// ServerName is the name that the certificate has to be for; empty = the host of
	// the endpoint's address.
	ServerName string `json:"server_name,omitempty" jsonschema:"maxLength=253,description=name to verify the certificate against; defaults to the name that is connected to"`
	// CA are PEM certificates that are trusted instead of the system's.
	CA string `json:"ca,omitempty" jsonschema:"maxLength=32768,description=PEM CA certificates to trust instead of the system roots"`
	// SkipVerify takes any certificate, whoever signed it and whatever its name.
	SkipVerify bool `json:"skip_verify,omitempty" jsonschema:"description=skip verification of the certificate's issuer and name; cannot be combined with ca. The tls probe still checks its dates"`
}

// Check says what is wrong with it.
func (t *TLS) Check() error {
	if t == nil {
		return nil
	}
	if t.CA != "" && !x509.NewCertPool().AppendCertsFromPEM([]byte(t.CA)) {
		return errors.New("ca contains no PEM certificate")
	}
	if t.SkipVerify && t.CA != "" {
		return errors.New("skip_verify and ca are mutually exclusive")
	}
	return nil
}

// Client returns the settings of a client for an endpoint's address.
func (t *TLS) Client(address string) *tls.Config {
	c := &tls.Config{MinVersion: tls.VersionTLS12}
	if host, _, err := net.SplitHostPort(address); err == nil {
		c.ServerName = host
	}
	if t == nil {
		return c
	}
	if t.ServerName != "" {
		c.ServerName = t.ServerName
	}
	if t.CA != "" {
		c.RootCAs = x509.NewCertPool()
		c.RootCAs.AppendCertsFromPEM([]byte(t.CA))
	}
	c.InsecureSkipVerify = t.SkipVerify // what an operator asked for in words
	return c
}
