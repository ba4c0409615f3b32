package hop

import (
	"cmp"
	"context"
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

// ProxyConfig configures a [ProxyTransport]. ingress.Config documents its fields.
type ProxyConfig struct {
	Transport       http.RoundTripper // a result of [IgnoringEnvironment]
	TLS             func(service string) *tls.Config
	IdleTimeout     time.Duration
	MTLSIdleTimeout time.Duration
	Plaintext       func(idleTimeout time.Duration) http.RoundTripper
}

// TLSPool is a result of ProxyConfig.Plaintext that can also use TLS.
type TLSPool interface {
	// UseTLS is called before the first request.
	UseTLS(h *Handshaker)
}

// HTTP2Sockets is a result of ProxyConfig.Plaintext that also has sockets for the HTTP/2 client of net/http.
type HTTP2Sockets interface {
	// AdoptHTTP2 replaces a new TCP connection.
	AdoptHTTP2(net.Conn) net.Conn
}

// ProxyTransport holds a proxy's connections to one service.
type ProxyTransport struct {
	Scheme       string            // for the endpoints that are not called over mTLS
	HTTP1, HTTP2 http.RoundTripper // the base for [Hop.Send]
}

const plaintextOnly = "this listener does not use the client's identity, because it comes from dona proxy --join or its " +
	"IngressConfig.TLS returns nil; call the service with dona run --call, or remove IngressConfig.TLS"

// NewProxyTransport returns the transports for a service. c.TLS applies only to the endpoints that are
// not called over mTLS, because it could not verify an SVID. If it returns nil, no endpoint is.
func NewProxyTransport(s *client.Service, c ProxyConfig) ProxyTransport {
	identity := s.MTLSConfig()
	if c.Transport != nil {
		base := newServiceTransport(s, supplied(c.Transport))
		base.secureSupplied(c.Transport, identity, "IngressConfig.Transport", "remove it")
		return ProxyTransport{Scheme: "http", HTTP1: base, HTTP2: base}
	}
	s.ProbeSilent()
	scheme, idleTimeout := "http", max(cmp.Or(c.IdleTimeout, defaultIdleTimeout), 0)
	var config *tls.Config
	if c.TLS != nil {
		config = c.TLS(s.Name()).Clone()
	}
	if config != nil {
		scheme, config.ServerName, config.NextProtos = "https", cmp.Or(config.ServerName, s.Name()), nil
	}
	handshaker := NewHandshaker(config)
	http1 := newServiceTransport(s, newReusePolicy(idleTimeout, func(idle time.Duration) http.RoundTripper { return c.http1Pool(handshaker, idle) }))
	http2 := newServiceTransport(s, c.http2Pools(config))
	if c.TLS != nil {
		http1.choice.Always = false
		if config == nil {
			http1.choice.Obstacle = plaintextOnly
			s.ForgoMTLS()
		}
		http2.choice = http1.choice
	}
	if identity != nil {
		http1.secureHTTP1(identity, max(cmp.Or(c.MTLSIdleTimeout, c.IdleTimeout, MTLSIdleTimeout), 0), c.http1Pool)
		http2.advertised = c.http2Pools(identity)
		http2.unadvertised = http2.advertised
	}
	return ProxyTransport{Scheme: scheme, HTTP1: http1, HTTP2: http2}
}

// http1Pool returns a pool with TLS, or without it if h is nil.
func (c ProxyConfig) http1Pool(h *Handshaker, idleTimeout time.Duration) http.RoundTripper {
	if c.Plaintext == nil {
		return proxyHTTP1(h, idleTimeout)
	}
	pool := c.Plaintext(idleTimeout)
	if h == nil {
		return IgnoringEnvironment(pool)
	}
	if secure, ok := pool.(TLSPool); ok {
		secure.UseTLS(h)
		return pool
	}
	return proxyHTTP1(h, idleTimeout)
}

// CloseIdleConnections closes those of both protocols, except in an application's own transport.
func (t *ProxyTransport) CloseIdleConnections() {
	for _, base := range []http.RoundTripper{t.HTTP1, t.HTTP2} {
		if service, ok := base.(*serviceTransport); ok && isSupplied(service.RoundTripper) {
			service.closeIdleMTLS()
		} else {
			closeIdle(base)
		}
	}
}

func (c ProxyConfig) http2Pools(config *tls.Config) http.RoundTripper {
	return newHTTP2Pools(func(idle time.Duration) http.RoundTripper { return c.http2Pool(dialEndpoint, config, idle) })
}

func (c ProxyConfig) http2Pool(dial DialFunc, config *tls.Config, idleTimeout time.Duration) http.RoundTripper {
	return newSharedHTTP2(func() *http.Transport { return c.http2Transport(dial, config, idleTimeout) })
}

func (c ProxyConfig) http2Transport(dial DialFunc, config *tls.Config, idleTimeout time.Duration) *http.Transport {
	if config != nil {
		config = config.Clone()
		config.NextProtos = []string{"h2"}
	}
	http2 := proxyHTTP1(NewHandshaker(config), idleTimeout)
	var sockets HTTP2Sockets
	if c.Plaintext != nil {
		sockets, _ = c.Plaintext(idleTimeout).(HTTP2Sockets)
	}
	http2.DialContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := dial(ctx, network, address)
		if err != nil || sockets == nil {
			return conn, err
		}
		return sockets.AdoptHTTP2(conn), nil
	}
	http2.HTTP2 = &http.HTTP2Config{MaxReceiveBufferPerStream: StreamWindow, MaxReceiveBufferPerConnection: ConnectionWindow}
	http2.Protocols = &http.Protocols{}
	http2.Protocols.SetHTTP2(config != nil)
	http2.Protocols.SetUnencryptedHTTP2(config == nil)
	return http2
}

func proxyHTTP1(h *Handshaker, idleTimeout time.Duration) *http.Transport {
	t := dialingTLS(direct(idleTimeout), h)
	t.MaxIdleConnsPerHost, t.DisableCompression = proxyIdleConns, true
	t.WriteBufferSize = headerBuffer
	return t
}
