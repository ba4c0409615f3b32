package hop

import (
	"cmp"
	"crypto/tls"
	"net"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/internal/client"
)

const (
	proxyIdleConns = 1024    // per endpoint
	headerBuffer   = 2 << 10 // large bodies bypass it
)

// ProxyConfig configures a [ProxyTransport]. dona.IngressConfig documents its fields.
type ProxyConfig struct {
	Transport   http.RoundTripper // a result of [IgnoringEnvironment]
	TLS         func(service string) *tls.Config
	IdleTimeout time.Duration
	Plaintext   func(idleTimeout time.Duration) http.RoundTripper
}

// ProxyTransport holds a proxy's connections to one service. Services do not share them,
// because a TLS connection is verified for one service only.
type ProxyTransport struct {
	Scheme       string
	HTTP1, HTTP2 http.RoundTripper // the base for [Hop.Send]
}

// NewProxyTransport uses mTLS if the client's options require it, unless c sets Transport or TLS.
func NewProxyTransport(s *client.Service, c ProxyConfig) ProxyTransport {
	base := supplied(c.Transport)
	t := ProxyTransport{Scheme: "http", HTTP1: base, HTTP2: base}
	if base != nil {
		return t
	}
	s.ProbeSilent()
	config := s.MTLSConfig()
	if c.TLS != nil {
		config = c.TLS(s.Name()).Clone()
	}
	if config != nil {
		t.Scheme, config.ServerName, config.NextProtos = "https", cmp.Or(config.ServerName, s.Name()), nil
	}
	newPool := func(idle time.Duration) http.RoundTripper { return IgnoringEnvironment(c.Plaintext(idle)) }
	if c.Plaintext == nil || config != nil {
		newPool = func(idle time.Duration) http.RoundTripper { return proxyHTTP1(config, idle) }
	}
	t.HTTP1 = newReusePolicy(max(cmp.Or(c.IdleTimeout, defaultIdleTimeout), 0), newPool)
	t.HTTP2 = newHTTP2Pools(func(idle time.Duration) http.RoundTripper { return proxyHTTP2(config, idle) })
	return t
}

// CloseIdleConnections closes those of both protocols.
func (t *ProxyTransport) CloseIdleConnections() {
	closeIdle(t.HTTP1)
	closeIdle(t.HTTP2)
}

func proxyHTTP2(config *tls.Config, idleTimeout time.Duration) *http.Transport {
	http2 := proxyHTTP1(config, idleTimeout)
	http2.DialContext, http2.Protocols = (&net.Dialer{Timeout: connectTimeout}).DialContext, &http.Protocols{}
	http2.Protocols.SetHTTP2(config != nil)
	http2.Protocols.SetUnencryptedHTTP2(config == nil)
	return http2
}

func proxyHTTP1(config *tls.Config, idleTimeout time.Duration) *http.Transport {
	t := direct(idleTimeout)
	t.TLSClientConfig, t.TLSHandshakeTimeout = config.Clone(), connectTimeout
	t.MaxIdleConnsPerHost, t.DisableCompression = proxyIdleConns, true
	t.WriteBufferSize = headerBuffer
	return t
}
