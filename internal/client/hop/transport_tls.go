package hop

import (
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"sync"

	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
)

// maxTLSExceptions bounds the endpoint addresses that a serviceTLS remembers.
const maxTLSExceptions = 4096

// serviceTLS accepts a certificate for the service name or for the endpoint's
// address. It first tries the service name for an IP address and the address for a
// DNS name, and remembers the endpoints that need the other one.
type serviceTLS struct {
	byAddress, byName *http.Transport

	mu         sync.Mutex
	exceptions map[string]bool
}

// withServiceName returns the transport for HTTPS requests to one service. A base
// that chooses the server name itself is returned unchanged.
func withServiceName(base http.RoundTripper, service string) http.RoundTripper {
	t, ok := base.(*http.Transport)
	if !ok || t.DialTLSContext != nil {
		return base
	}
	named := cloneTransport(t)
	if named.TLSClientConfig == nil {
		named.TLSClientConfig = &tls.Config{}
	}
	if named.TLSClientConfig.ServerName != "" {
		return base
	}
	named.TLSClientConfig.ServerName = service
	return &serviceTLS{byAddress: t, byName: named, exceptions: map[string]bool{}}
}

func (s *serviceTLS) RoundTrip(req *http.Request) (*http.Response, error) {
	s.mu.Lock()
	exception := s.exceptions[req.URL.Host]
	s.mu.Unlock()
	first, second := s.byAddress, s.byName
	if isIP := net.ParseIP(req.URL.Hostname()) != nil; isIP != exception {
		first, second = second, first
	}
	resp, err := first.RoundTrip(req)
	var unverified *tls.CertificateVerificationError
	if !errors.As(err, &unverified) {
		return resp, err
	}
	// Without GetBody the body is still unread, and upload has kept it open.
	if reqkind.HasBody(req) && req.GetBody != nil {
		req = req.WithContext(req.Context())
		if req.Body, err = req.GetBody(); err != nil {
			return nil, err
		}
	}
	if resp, err = second.RoundTrip(req); err != nil {
		if errors.As(err, new(*tls.CertificateVerificationError)) {
			return nil, unverified
		}
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if len(s.exceptions) >= maxTLSExceptions {
		clear(s.exceptions)
	}
	s.exceptions[req.URL.Host] = !exception
	return resp, nil
}

func (s *serviceTLS) CloseIdleConnections() {
	s.byAddress.CloseIdleConnections()
	s.byName.CloseIdleConnections()
}
