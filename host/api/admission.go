package api

import (
	"crypto/tls"

	"github.com/spiffe/go-spiffe/v2/spiffeid"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/authz"
)

// Package admission documents these types.
type (
	Identity    = admission.Identity
	Revocations = admission.Revocations
	Environment = admission.Environment
	Caps        = admission.Caps
	Bounds      = admission.Bounds
)

// The actors of callers that have no credential.
const (
	DevActor       = authz.DevActor
	PlaintextActor = authz.PlaintextActor
)

// ServerTLS returns a TLS 1.3 configuration that requires a client SVID with a Dodona ID path.
func ServerTLS(id Identity, domain spiffeid.TrustDomain) *tls.Config {
	return admission.ServerTLS(id, domain)
}

// HTTPServerTLS returns a TLS 1.3 configuration in which the client SVID is optional.
func HTTPServerTLS(id Identity, domain spiffeid.TrustDomain) *tls.Config {
	return admission.HTTPServerTLS(id, domain)
}
