package proxy

import (
	"crypto/tls"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"

	"golang.org/x/crypto/acme"
)

// Secure reports whether the public listener uses TLS.
func (c *Config) Secure() bool { return c.Certificate != nil || c.ACME != nil }

// tlsConfig returns nil for a plaintext listener.
func (c *Config) tlsConfig() *tls.Config {
	config := &tls.Config{MinVersion: tls.VersionTLS12, NextProtos: []string{"h2", "http/1.1"}}
	switch {
	case c.ACME != nil:
		config.GetCertificate, config.NextProtos = c.ACME.GetCertificate, append(config.NextProtos, acme.ALPNProto)
	case c.Certificate != nil:
		config.GetCertificate = c.Certificate.Get
	default:
		return nil
	}
	return config
}

// redirectServer redirects to the HTTPS listener, and responds to ACME challenges.
func (s *Server) redirectServer(httpsPort int) *http.Server {
	var handler http.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		target := *r.URL
		target.Scheme, target.User, target.Host = "https", nil, httpsHost(r.Host, httpsPort)
		if r.Host == "" || target.Opaque != "" {
			http.Error(w, "invalid request", http.StatusBadRequest)
			return
		}
		http.Redirect(w, r, target.String(), http.StatusPermanentRedirect)
	})
	if s.config.ACME != nil {
		handler = s.config.ACME.HTTPHandler(handler)
	}
	server := s.httpServer(handler)
	server.SetKeepAlivesEnabled(false)
	return server
}

// httpsHost sends a client of port 80 to port 443, even if those are mapped to other local ports.
func httpsHost(host string, httpsPort int) string {
	from := url.URL{Host: host}
	if port := from.Port(); port == "" || port == "80" || httpsPort == 443 {
		return strings.TrimSuffix(host, ":"+port)
	}
	return net.JoinHostPort(from.Hostname(), strconv.Itoa(httpsPort))
}
