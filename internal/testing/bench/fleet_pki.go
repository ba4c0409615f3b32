package main

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"crypto/x509/pkix"
	"net"
	"net/url"
	"sync"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"
)

// The benchmark is its own CA, as SPIRE would be: enrolling a thousand services from one
// address is rate limited, and etcd can use the same certificates.
var (
	fleetDomain = spiffeid.RequireTrustDomainFromString("dona.local")
	fleetCA     = sync.OnceValues(func() (*x509svid.SVID, error) {
		return signCertificate(fleetDomain.ID(), &x509.Certificate{IsCA: true, KeyUsage: x509.KeyUsageCertSign}, nil)
	})
)

// fleetIdentity implements identity.Source.
type fleetIdentity struct {
	*x509svid.SVID
	*x509bundle.Bundle
}

func newFleetIdentity(path string) (fleetIdentity, error) {
	ca, err := fleetCA()
	if err != nil {
		return fleetIdentity{}, err
	}
	svid, err := signCertificate(spiffeid.RequireFromPath(fleetDomain, "/"+path), &x509.Certificate{
		KeyUsage: x509.KeyUsageDigitalSignature, ExtKeyUsage: []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth},
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}, ca)
	return fleetIdentity{svid, x509bundle.FromX509Authorities(fleetDomain, ca.Certificates)}, err
}

// signCertificate self-signs if issuer is nil.
func signCertificate(id spiffeid.ID, template *x509.Certificate, issuer *x509svid.SVID) (*x509svid.SVID, error) {
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	template.Subject, template.URIs, template.BasicConstraintsValid = pkix.Name{CommonName: id.String()}, []*url.URL{id.URL()}, true
	template.NotBefore, template.NotAfter = time.Now().Add(-time.Minute), time.Now().Add(7*24*time.Hour)
	if issuer == nil {
		issuer = &x509svid.SVID{Certificates: []*x509.Certificate{template}, PrivateKey: key}
	}
	der, err := x509.CreateCertificate(rand.Reader, template, issuer.Certificates[0], key.Public(), issuer.PrivateKey)
	if err != nil {
		return nil, err
	}
	cert, err := x509.ParseCertificate(der)
	return &x509svid.SVID{ID: id, Certificates: []*x509.Certificate{cert}, PrivateKey: key}, err
}
