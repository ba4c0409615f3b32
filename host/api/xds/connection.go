package xds

import (
	"slices"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// requiresMTLS reports whether an endpoint must get no plaintext. xDS clients get no TLS settings,
// so they must not learn its address.
func requiresMTLS(rules *donav1.ConnectionRules, e *donav1.Endpoint) bool {
	return rules.GetMtlsRequired() || rules.GetTcp() && e.Mtls
}

// checkConnection warns about the endpoints that requiresMTLS withholds.
func (c *config) checkConnection(s *donav1.ConfigSnapshot) {
	isWithheld := func(e *donav1.Endpoint) bool { return requiresMTLS(s.Connection, e) }
	switch {
	case s.Connection.GetTcp() && slices.ContainsFunc(s.Endpoints, isWithheld):
		c.warn("get no endpoint, because this TCP service requires mTLS: call it with dona run --call tcp:%s", s.Service)
	case s.Connection.GetMtlsRequired():
		c.warn("get no endpoint, because this service requires mTLS: call it with dona run --call %s, or with the Go SDK", s.Service)
	}
}
