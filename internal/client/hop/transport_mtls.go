package hop

import (
	"context"
	"crypto/tls"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/internal/client"
)

// serviceTransport holds a caller's connections to one service. Each attempt chooses between its
// transports, because the endpoints of a service differ while it moves to mTLS. They share no
// connections, so an address can change between plaintext and mTLS.
type serviceTransport struct {
	http.RoundTripper // for the endpoints that are not called over mTLS

	choice client.MTLSChoice
	// Both are nil if the caller cannot use mTLS. Services do not share them, because a connection
	// is verified for one service only.
	advertised, unadvertised http.RoundTripper // by Endpoint.MTLS
}

// newServiceTransport returns one that cannot use mTLS yet.
func newServiceTransport(s *client.Service, ordinary http.RoundTripper) *serviceTransport {
	return &serviceTransport{RoundTripper: ordinary, choice: client.MTLSChoice{Always: s.Client().Options().UsesMTLSTo(s.Name())}}
}

// secureHTTP1 uses the pools of newPool for mTLS.
func (t *serviceTransport) secureHTTP1(idleTimeout time.Duration, newPool func(time.Duration) http.RoundTripper) {
	t.advertised = newReusePolicy(idleTimeout, newPool)
	t.unadvertised = t.advertised
}

// secureSupplied uses a copy of an application's transport for mTLS, if its type allows that.
// setting is its name, and fix is the advice for any other type.
func (t *serviceTransport) secureSupplied(base http.RoundTripper, config *tls.Config, setting, fix string) {
	standard, ok := base.(*http.Transport)
	switch {
	case !ok:
		t.choice.Obstacle = fmt.Sprintf("%s is not an *http.Transport; %s", setting, fix)
	case config != nil:
		t.advertised = supplied(withTLS(standard, config))
		t.unadvertised = t.advertised
	}
}

// CloseIdleConnections closes those with and without mTLS.
func (t *serviceTransport) CloseIdleConnections() {
	closeIdle(t.RoundTripper)
	t.closeIdleMTLS()
}

func (t *serviceTransport) closeIdleMTLS() {
	closeIdle(t.advertised)
	closeIdle(t.unadvertised)
}

// chooseTransport returns the transport for the attempt's endpoint, and sets a.overMTLS.
func (a *attempt) chooseTransport(base http.RoundTripper) (_ http.RoundTripper, err error) {
	t, ok := base.(*serviceTransport)
	if !ok {
		return base, nil
	}
	a.overMTLS, err = a.hop.Service.CallUsesMTLS(&a.Pick.Endpoint, t.choice)
	switch {
	case !a.overMTLS:
		return t.RoundTripper, err
	case a.Pick.Endpoint.MTLS:
		return t.advertised, nil
	}
	return t.unadvertised, nil
}

// withTLS returns a copy of an application's transport that uses only config for TLS.
func withTLS(base *http.Transport, config *tls.Config) *http.Transport {
	t := cloneTransport(base)
	t.TLSClientConfig = config.Clone()
	t.DialTLSContext = nil
	t.DialTLS = nil //nolint:staticcheck // deprecated, but it would still bypass config
	if t.TLSHandshakeTimeout == 0 {
		t.TLSHandshakeTimeout = connectTimeout
	}
	if t.Protocols != nil && t.Protocols.UnencryptedHTTP2() {
		t.Protocols.SetHTTP2(true)
	}
	return t
}

// dialingTLS makes one of this package's transports use [Handshake], unless config is nil.
func dialingTLS(t *http.Transport, config *tls.Config) *http.Transport {
	if config == nil {
		return t
	}
	t.DialTLSContext = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := t.DialContext(ctx, network, address)
		if err != nil {
			return nil, err
		}
		secure := tls.Client(conn, config)
		if err := Handshake(ctx, secure); err != nil {
			return nil, err
		}
		return secure, nil
	}
	return t
}

// Handshake completes a client's handshake, or closes the connection. Its error is that of a
// dial, because no request has been sent, and so any request may fail over.
func Handshake(ctx context.Context, conn *tls.Conn) error {
	ctx, cancel := context.WithTimeout(ctx, connectTimeout)
	defer cancel()
	err := conn.HandshakeContext(ctx)
	if err == nil {
		return nil
	}
	_ = conn.NetConn().Close()
	return &net.OpError{Op: "dial", Net: "tcp", Addr: conn.RemoteAddr(), Err: fmt.Errorf("TLS handshake: %w", err)}
}
