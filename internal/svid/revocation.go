package svid

import (
	"crypto/x509"
	"time"
)

// This file decides which certificates of a reinstated identity stay revoked. Hosts and
// the SDK's servers share it, so that both reject the same certificates.

// EarliestNotBefore separates the SVIDs that hosts issued before a reinstatement from later ones.
// Earlier SVIDs are backdated in full; later ones are never backdated past this point.
// Placing it halfway tolerates 30 s of clock skew in either direction.
func EarliestNotBefore(reinstatedUnix int64) time.Time {
	return time.Unix(reinstatedUnix, 0).Add(-Backdate / 2)
}

// IssuedBefore reports whether a certificate is older than its identity's reinstatement.
func IssuedBefore(leaf *x509.Certificate, reinstatedUnix int64) bool {
	if IssuedByHost(leaf) {
		return leaf.NotBefore.Before(EarliestNotBefore(reinstatedUnix))
	}
	return leaf.NotBefore.Unix() < reinstatedUnix // another issuer may not backdate at all
}
