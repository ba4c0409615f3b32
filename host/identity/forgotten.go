package identity

import (
	"crypto/x509"
	"time"

	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/host/store"
)

// SignedAt returns when a Dodona CA signed a certificate.
func SignedAt(leaf *x509.Certificate) time.Time { return leaf.NotBefore.Add(backdate) }

// Forgot reports whether a certificate was issued with this host's own CA key, although the inventory
// lacks it. It is false for the certificates that are signed without a durable record, and for a CA that
// the configuration names, because others may have that key.
func (i *Issuer) Forgot(tx store.ReadTx, leaf *x509.Certificate) (bool, error) {
	peer, err := x509svid.IDFromCert(leaf)
	if err != nil {
		return false, err
	}
	id, err := ParseID(peer.String())
	if err != nil {
		return false, err
	}
	unrecorded := id.Kind == Host || leaf.Subject.CommonName == recoveryName
	if unrecorded || !i.signedWithOwnKey(leaf) {
		return false, nil
	}
	issued, err := loadIssued(tx, id.String())
	return err == nil && issued.GetExpiresMs() < leaf.NotAfter.UnixMilli(), err
}

func (i *Issuer) signedWithOwnKey(leaf *x509.Certificate) bool {
	if i.o.Given != nil || i.o.Next != nil {
		return false
	}
	for _, ca := range i.now.Load().mine {
		if leaf.CheckSignatureFrom(ca.Certificate) == nil {
			return true
		}
	}
	return false
}
