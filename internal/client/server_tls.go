package client

import (
	"crypto/tls"
	"fmt"
	"maps"
	"net/http"
	"slices"
)

// serverProtocols are the ALPN protocols whose requests pass authorizingHandler.
var serverProtocols = []string{"h2", "http/1.1"}

// checkServer rejects the settings that mTLS would have to ignore, or that would get around it.
// Package mtls applies the other fields of TLSConfig.
func checkServer(server *http.Server) error {
	for _, protocol := range slices.Sorted(maps.Keys(server.TLSNextProto)) {
		// Package http2 registers unencrypted_http2, which is no ALPN protocol.
		if protocol != "h2" && protocol != "unencrypted_http2" {
			return fmt.Errorf("server.TLSNextProto must not have %q, because only HTTP requests can be authorized", protocol)
		}
	}
	c := server.TLSConfig
	if c == nil {
		return nil
	}
	const (
		certificate = "the SVID would replace the certificate in server.TLSConfig; serve that certificate with another http.Server on its own port"
		callers     = "callers are verified by the trust bundle and the sharing rule"
		resumption  = "sessions are not resumed, because one would outlive a certificate"
	)
	isOtherProtocol := func(protocol string) bool { return !slices.Contains(serverProtocols, protocol) }
	for _, setting := range []struct {
		name  string
		isSet bool
		why   string
	}{
		{"Certificates", len(c.Certificates) > 0, certificate},
		{"NameToCertificate", len(c.NameToCertificate) > 0, certificate}, //nolint:staticcheck // deprecated, but it can be set
		{"GetCertificate", c.GetCertificate != nil, certificate},
		{"GetConfigForClient", c.GetConfigForClient != nil, certificate},
		{"ClientCAs", c.ClientCAs != nil, callers},
		{"ClientAuth", c.ClientAuth >= tls.VerifyClientCertIfGiven, callers},
		{"SessionTicketKey", c.SessionTicketKey != [32]byte{}, resumption}, //nolint:staticcheck // the same
		{"WrapSession", c.WrapSession != nil, resumption},
		{"UnwrapSession", c.UnwrapSession != nil, resumption},
		{"MaxVersion", c.MaxVersion != 0 && c.MaxVersion < tls.VersionTLS12, "mTLS requires at least TLS 1.2"},
		{"NextProtos", slices.ContainsFunc(c.NextProtos, isOtherProtocol), "only h2 and http/1.1 can be authorized"},
	} {
		if setting.isSet {
			return fmt.Errorf("remove server.TLSConfig.%s: %s", setting.name, setting.why)
		}
	}
	return nil
}

// protocolsOf returns the ALPN protocols of a server that has started, and so has set up HTTP/2.
func protocolsOf(server *http.Server) []string {
	if server.TLSNextProto["h2"] != nil {
		return serverProtocols
	}
	return []string{"http/1.1"}
}
