package api_test

import (
	"crypto/tls"
	"crypto/x509"
	"net/http"
	"testing"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/internal/testing/svidtest"
)

func keyPair(src svidtest.Source) *tls.Certificate {
	pair := &tls.Certificate{PrivateKey: src.SVID.PrivateKey}
	for _, c := range src.SVID.Certificates {
		pair.Certificate = append(pair.Certificate, c.Raw)
	}
	return pair
}

// presenting logs in with a token, or none, on connections that choose their certificate with choose.
func (s *site) presenting(token string, choose func(*tls.CertificateRequestInfo) (*tls.Certificate, error)) *user {
	u := s.login(token)
	u.http.Transport.(*http.Transport).TLSClientConfig.GetClientCertificate = choose
	return u
}

// deviceCertificate has no SPIFFE ID, like the certificate of a managed laptop.
func deviceCertificate(t *testing.T) *tls.Certificate {
	return keyPair(svidtest.NewCA(t, "devices.example").Source("/laptop", func(c *x509.Certificate) { c.URIs = nil }))
}

// A browser asks the user to select a certificate only if one is from a CA that the server names.
func TestHTTPSListenerNamesItsCAs(t *testing.T) {
	s := newSite(t)
	var named [][]byte
	u := s.presenting(s.newToken("viewer").Token, func(request *tls.CertificateRequestInfo) (*tls.Certificate, error) {
		named = request.AcceptableCAs
		return &tls.Certificate{}, nil
	})
	_, err := u.json(getCaller, "{}")
	fatal(t, err)
	if want := s.ca.Bundle().X509Authorities()[0].RawSubject; len(named) != 1 || string(named[0]) != string(want) {
		t.Errorf("the host names the CAs %q, want %q", named, want)
	}
}

func TestUnusableCertificateNeitherBlocksATokenNorAuthenticates(t *testing.T) {
	s := newSite(t)
	token := s.newToken("viewer").Token
	for name, pair := range map[string]*tls.Certificate{
		"of a device":             deviceCertificate(t),
		"from another CA":         keyPair(svidtest.NewCA(t, domain).Source("/admin/ann")),
		"of another trust domain": keyPair(svidtest.NewCA(t, "other.example").Source("/admin/ann")),
		"expired":                 keyPair(s.ca.Source("/admin/ann", svidtest.Lasting(-time.Second))),
	} {
		present := func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return pair, nil }
		if _, err := s.presenting(token, present).json(getCaller, "{}"); err != nil {
			t.Errorf("a token with a certificate %s: %v", name, err)
		}
		alone := s.presenting("", present)
		_, err := alone.json(getCaller, "{}")
		refused(t, "a certificate "+name, err, codes.Unauthenticated, "certificate")
		for _, path := range []string{"/metrics", "/v1/availability"} {
			if code, _ := alone.send(http.MethodGet, path, nil); code != http.StatusUnauthorized {
				t.Errorf("%s with a certificate %s: status %d, want 401", path, name, code)
			}
		}
	}
}
