package hop

import (
	"crypto/tls"
	"fmt"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/internal/client"
)

// serviceTransport holds a caller's connections to one service. Each attempt chooses between its
// transports, because the endpoints of a service differ while it moves to mTLS. They share no
// connections, so an address can change between plaintext and mTLS.
type serviceTransport struct {
	http.RoundTripper // for the endpoints that are not called over mTLS

	service *client.Service
	choice  client.MTLSChoice
	// Both are nil if the caller cannot use mTLS. Services do not share them, because a connection
	// is verified for one service only.
	advertised, unadvertised http.RoundTripper // by Endpoint.MTLS
}

// newServiceTransport returns one that cannot use mTLS yet.
func newServiceTransport(s *client.Service, ordinary http.RoundTripper) *serviceTransport {
	return &serviceTransport{RoundTripper: ordinary, service: s, choice: client.MTLSChoice{Always: s.Client().Options().UsesMTLSTo(s.Name())}}
}

// secureHTTP1 uses the pools of newPool for mTLS. An idleTimeout of 0 disables reuse.
func (t *serviceTransport) secureHTTP1(config *tls.Config, idleTimeout time.Duration, newPool newTLSPool) {
	if idleTimeout == 0 {
		t.advertised = newPool(NewHandshaker(config), 0)
		t.unadvertised = t.advertised
		return
	}
	t.advertised = newPoolPerEndpoint(idleTimeout, func(idle time.Duration) http.RoundTripper {
		return newAdvertisedPool(config, idle, newPool)
	})
	t.unadvertised = newPoolPerEndpoint(idleTimeout, func(idle time.Duration) http.RoundTripper {
		return newLearningPool(config, idle, newPool)
	})
}

// secureSupplied uses a copy of an application's transport for mTLS, if its type allows that.
// setting is its name, and fix is the advice for any other type.
func (t *serviceTransport) secureSupplied(base http.RoundTripper, config *tls.Config, setting, fix string) {
	standard, ok := base.(*http.Transport)
	switch {
	case !ok:
		t.choice.Obstacle = fmt.Sprintf("%s is not an *http.Transport; %s", setting, fix)
		t.service.ForgoMTLS()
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
