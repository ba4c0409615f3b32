package hop

import (
	"crypto/tls"
	"errors"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/internal/client/mtls"
)

var errOpaqueBase = errors.New("with WithMTLS, TransportConfig.Base must be nil or an *http.Transport; wrap the result of Client.Transport instead")

// sendOverMTLS uses a transport of the service's own, because a connection is verified for one service only.
func (t *transport) sendOverMTLS(h *Hop, req *http.Request) (*http.Response, error) {
	base, ok := t.https.Load(h.Service)
	if !ok {
		created, err := t.newMTLS(h.Service.MTLSConfig())
		if err != nil {
			closeBody(req.Body)
			return nil, err
		}
		base, _ = t.https.LoadOrStore(h.Service, created)
	}
	if req.URL.Scheme == "http" {
		url := *req.URL
		url.Scheme = "https"
		req = req.WithContext(req.Context())
		req.URL = &url
	}
	resp, err := h.Send(base.(http.RoundTripper), req, nil)
	return resp, mtls.Explain(err, h.Service.Name())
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
