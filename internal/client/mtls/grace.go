package mtls

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/internal/svid"
	"github.com/dodona-project/dodona/sdk/dona/identity"
)

// Grace decides whether a peer's certificate is accepted although it has expired, for callers and
// servers alike. Only hosts renew certificates, so their outage would otherwise stop every service.
// The zero value accepts none. See docs/contributing/decisions/0024-expired-certificates.md.
type Grace struct {
	Contact *Contact
	// IsSilent reports whether the hosts name a fingerprint as that of a silent endpoint's certificate.
	IsSilent func(fingerprint []byte) bool
	// Revokes reports whether a certificate is known to be revoked. It may be nil.
	Revokes func(*Peer) bool
}

// verify checks a peer's chain, and returns its ID.
func (g Grace) verify(chain []*x509.Certificate, source identity.Source) (spiffeid.ID, error) {
	leaf, now := chain[0], wallNow()
	if !now.After(leaf.NotAfter) {
		id, _, err := x509svid.Verify(chain, source, x509svid.WithTime(now))
		return id, err
	}
	id, verified, err := x509svid.Verify(chain, source, x509svid.WithTime(leaf.NotAfter))
	if err != nil {
		return id, err
	}
	for _, issuer := range verified[0][1:] {
		if now.After(issuer.NotAfter) {
			return id, fmt.Errorf("the CA of %s expired at %s", id, formatTime(issuer.NotAfter))
		}
	}
	peer := PeerOf(&tls.ConnectionState{PeerCertificates: chain})
	if g.Revokes != nil && g.Revokes(peer) {
		return id, revokedError(peer)
	}
	if !g.excuses(peer) || now.Sub(leaf.NotAfter) > graceOf(leaf, source) {
		return id, fmt.Errorf("the certificate of %s expired at %s", id, formatTime(leaf.NotAfter))
	}
	return id, nil
}

// excuses reports whether it was an outage that kept a peer from renewing: this process's, or the peer's.
func (g Grace) excuses(peer *Peer) bool {
	if g.Contact == nil {
		return false
	}
	since, found := g.Contact.outageSince()
	if found && !peer.leaf.NotAfter.Before(since) {
		return true
	}
	return g.Contact.isCurrent() && g.IsSilent(svid.Fingerprint(peer.id.String(), peer.leaf.SerialNumber.Bytes()))
}

// graceOf also considers this process's certificate, which may state a later and lower setting.
func graceOf(peer *x509.Certificate, source identity.Source) time.Duration {
	limit, _ := svid.Grace(peer)
	own, err := LatestSVID(source)
	if err != nil {
		return limit
	}
	if ownLimit, stated := svid.Grace(own.Certificates[0]); stated {
		return min(limit, ownLimit)
	}
	return limit
}

// renewing is a source, such as an [identity.Rotating], that withholds an expired SVID from GetX509SVID.
type renewing interface {
	Current() (*identity.SVID, <-chan struct{})
}

// LatestSVID returns the source's SVID, even if it has expired.
func LatestSVID(source identity.Source) (*x509svid.SVID, error) {
	if r, ok := source.(renewing); ok {
		current, _ := r.Current()
		return current.X509, nil
	}
	return source.GetX509SVID()
}

// Renewed returns a channel that is closed when the source has another SVID, or nil if it cannot tell.
func Renewed(source identity.Source) (renewed <-chan struct{}) {
	if r, ok := source.(renewing); ok {
		_, renewed = r.Current()
	}
	return renewed
}

// ownCertificate returns the SVID for a handshake, unless it has expired so long ago that no peer accepts it.
func ownCertificate(source identity.Source) (*tls.Certificate, error) {
	own, err := LatestSVID(source)
	if err != nil {
		return nil, err
	}
	leaf := own.Certificates[0]
	grace, _ := svid.Grace(leaf)
	if wallNow().Sub(leaf.NotAfter) > grace {
		if err := checkSVID(source); err != nil {
			return nil, err
		}
	}
	certificate := &tls.Certificate{PrivateKey: own.PrivateKey, Leaf: leaf}
	for _, c := range own.Certificates {
		certificate.Certificate = append(certificate.Certificate, c.Raw)
	}
	return certificate, nil
}

// checkSVID returns an error if the source has no valid SVID, with the reason if it knows one.
func checkSVID(source identity.Source) error {
	own, err := source.GetX509SVID()
	if err != nil {
		return err
	}
	if expiry := own.Certificates[0].NotAfter; !time.Now().Before(expiry) {
		return fmt.Errorf("the SVID of %s expired at %s", own.ID, formatTime(expiry))
	}
	return nil
}

func formatTime(t time.Time) string { return t.UTC().Format(time.RFC3339) }
