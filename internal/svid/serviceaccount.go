package svid

import "crypto/x509"

// This file identifies SVIDs that were issued for a Kubernetes service account
// token. Hosts do not renew them, so that they cannot outlive their pod indefinitely; clients
// present a current token instead. host/identity and sdk/dona/identity call it.

// ServiceAccountName is the subject common name of such an SVID.
const ServiceAccountName = "Kubernetes service account"

// IssuedForServiceAccount reports whether leaf, which may be nil, was issued for a service account token.
func IssuedForServiceAccount(leaf *x509.Certificate) bool {
	return leaf != nil && leaf.Subject.CommonName == ServiceAccountName
}
