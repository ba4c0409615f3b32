package svid

import (
	"crypto/sha256"
	"crypto/x509"
	"strconv"
	"strings"
	"time"
)

// This file defines what hosts and workloads share about certificates that outlast an outage.

const (
	// MaxGrace is the longest time after its expiry for which a workload accepts another's certificate.
	MaxGrace = 24 * time.Hour

	graceUnit       = "grace seconds "
	fingerprintSize = 16
)

// GraceUnit is the organizational unit with which a workload's certificate states identity.renew_grace.
// A peer requires that limit exactly when it cannot ask a host.
func GraceUnit(renewGrace time.Duration) string {
	return graceUnit + strconv.Itoa(int(min(renewGrace, MaxGrace)/time.Second))
}

// Grace returns for how long after its expiry a certificate may be accepted. stated is false if it comes
// from another PKI or a host of an earlier release, or is not a workload's.
func Grace(cert *x509.Certificate) (_ time.Duration, stated bool) {
	for _, unit := range cert.Subject.OrganizationalUnit {
		text, isGrace := strings.CutPrefix(unit, graceUnit)
		seconds, err := strconv.ParseUint(text, 10, 32)
		if isGrace && err == nil && IssuedByHost(cert) {
			return min(time.Duration(seconds)*time.Second, MaxGrace), true
		}
	}
	return 0, false
}

// Fingerprint identifies a certificate. It includes the SPIFFE ID, so that an endpoint, which reports
// only the serial number, can name no other identity's certificate.
func Fingerprint(spiffeID string, serial []byte) []byte {
	sum := sha256.Sum256(append([]byte(spiffeID+"\x00"), serial...))
	return sum[:fingerprintSize]
}
