package client

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/spec/name"
)

func (o *Options) usesMTLS() bool { return o.MTLSToAll || len(o.MTLSTo) > 0 }

func (o *Options) usesMTLSTo(service string) bool {
	return o.MTLSToAll || slices.Contains(o.MTLSTo, service)
}

func (o *Options) checkMTLS() error {
	if o.usesMTLS() && o.Identity == nil {
		return errors.New("WithMTLS requires WithIdentity")
	}
	for _, service := range o.MTLSTo {
		if err := name.Service(service); err != nil {
			return fmt.Errorf("a service in WithMTLS %w", err)
		}
	}
	return nil
}

// MTLSConfig returns nil unless WithMTLS applies to the service.
func (s *Service) MTLSConfig() *tls.Config {
	if !s.client.opts.usesMTLSTo(s.name) {
		return nil
	}
	return mtls.ClientConfig(s.client.opts.Identity, s.name)
}

var errOpaqueBase = errors.New("with WithMTLS, TransportConfig.Base must be nil or an *http.Transport; wrap the result of Client.Transport instead")

// sendOverMTLS uses a transport of the service's own, because a connection is verified for one service only.
func (t *transport) sendOverMTLS(h *hop, req *http.Request) (*http.Response, error) {
	base, ok := t.https.Load(h.service)
	if !ok {
		created, err := t.newMTLS(h.service.MTLSConfig())
		if err != nil {
			closeBody(req.Body)
			return nil, err
		}
		base, _ = t.https.LoadOrStore(h.service, created)
	}
	if req.URL.Scheme == "http" {
		url := *req.URL
		url.Scheme = "https"
		req = req.WithContext(req.Context())
		req.URL = &url
	}
	resp, err := h.send(base.(http.RoundTripper), req)
	return resp, mtls.Explain(err, h.service.name)
}

func (t *transport) newMTLS(config *tls.Config) (http.RoundTripper, error) {
	switch base := t.config.Base.(type) {
	case nil:
		return newReusePolicy(defaultIdleTimeout, func(idle time.Duration) http.RoundTripper {
			return withTLS(direct(idle), config)
		}), nil
	case *http.Transport:
		return supplied(withTLS(base, config)), nil
	}
	return nil, errOpaqueBase
}

// withTLS returns a copy of base that uses only config for TLS.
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
