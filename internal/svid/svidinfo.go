package svid

import (
	"crypto/x509"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file defines what hosts put into the SVIDs that they issue, for the clients
// that read it.

const (
	// Organization is the subject of every SVID that a host issues.
	Organization = "Dodona"
	// Backdate is how long before its issuance an SVID becomes valid, for slow clocks.
	Backdate = time.Minute

	bootstrapUnit = "bootstrap port "
)

// IssuedByHost reports whether cert comes from a host rather than from another PKI.
func IssuedByHost(cert *x509.Certificate) bool {
	return slices.Contains(cert.Subject.Organization, Organization)
}

// BootstrapUnit is the organizational unit with which a host's certificate advertises its
// bootstrap port. A client with an expired SVID can read nothing else from the API port.
func BootstrapUnit(port int) string { return bootstrapUnit + strconv.Itoa(port) }

// BootstrapPort returns the port that a host's certificate advertises, or "".
func BootstrapPort(cert *x509.Certificate) string {
	for _, unit := range cert.Subject.OrganizationalUnit {
		if port, ok := strings.CutPrefix(unit, bootstrapUnit); ok {
			return port
		}
	}
	return ""
}

// StagedCertFile holds the next certificate while an identity directory is updated. If
// the writer is killed after it has replaced the key, only this file matches that key.
const StagedCertFile = ".cert.pem.next"
