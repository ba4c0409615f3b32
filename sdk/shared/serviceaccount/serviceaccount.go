// Package serviceaccount identifies SVIDs that were issued for a Kubernetes service account
// token. Hosts do not renew them, so that they cannot outlive their pod indefinitely; clients
// present a current token instead. host/identity and sdk/dona/identity call it.
package serviceaccount

import "crypto/x509"

// CommonName is the subject common name of such an SVID.
const CommonName = "Kubernetes service account"

// Issued reports whether leaf, which may be nil, was issued for a service account token.
func Issued(leaf *x509.Certificate) bool {
	return leaf != nil && leaf.Subject.CommonName == CommonName
}
