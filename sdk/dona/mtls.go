package dona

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

// WithMTLS calls the named services over mTLS, or every service if you name none. It applies to
// [Client.Transport], [Client.Ingress] and package donagrpc, and requires [WithIdentity]. An
// endpoint must have the SPIFFE ID /svc/<service> in the client's trust domain. A call never falls
// back to plaintext, whatever the scheme of its URL or the credentials of its gRPC connection.
// Repeated options add up.
func WithMTLS(services ...string) Option {
	return func(o *options) {
		o.mtlsToAll = o.mtlsToAll || len(services) == 0
		o.mtlsTo = append(o.mtlsTo, services...)
	}
}

func (o *options) usesMTLS() bool { return o.mtlsToAll || len(o.mtlsTo) > 0 }

func (o *options) usesMTLSTo(service string) bool {
	return o.mtlsToAll || slices.Contains(o.mtlsTo, service)
}

func (o *options) checkMTLS() error {
	if o.usesMTLS() && o.identity == nil {
		return errors.New("WithMTLS requires WithIdentity")
	}
	for _, service := range o.mtlsTo {
		if err := name.Service(service); err != nil {
			return fmt.Errorf("a service in WithMTLS %w", err)
		}
	}
	return nil
}

// mtlsConfig returns nil unless WithMTLS applies to the service.
func (s *Service) mtlsConfig() *tls.Config {
	if !s.client.opts.usesMTLSTo(s.name) {
		return nil
	}
	return mtls.ClientConfig(s.client.opts.identity, s.name)
}

func init() {
	mtls.ClientConfigOf = func(service any) *tls.Config { return service.(*Service).mtlsConfig() }
	mtls.ServerOf = func(client any, config mtls.ServerConfig) (*mtls.Server, error) {
		return client.(*Client).newServer(config)
	}
}

var errOpaqueBase = errors.New("with WithMTLS, TransportConfig.Base must be nil or an *http.Transport; wrap the result of Client.Transport instead")

// sendOverMTLS uses a transport of the service's own, because a connection is verified for one service only.
func (t *transport) sendOverMTLS(h *hop, req *http.Request) (*http.Response, error) {
	base, ok := t.https.Load(h.service)
	if !ok {
		created, err := t.newMTLS(h.service.mtlsConfig())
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
