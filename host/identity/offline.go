package identity

import (
	"context"
	"crypto/x509"
	"errors"

	"github.com/dodona-project/dodona/host/store"
)

// A host signs its own certificate without the store if it has to: otherwise no admin
// could connect to inspect or adopt that store.

// OpenOffline returns an issuer for a host that is still waiting for its store, from the
// CAs that the host saw last. It supports only OwnOffline, OwnID, TrustDomain and Bundle.
func OpenOffline(o Options) (*Issuer, error) {
	i := newIssuer(o)
	keys, err := i.loadKeys()
	if err != nil {
		return nil, err
	}
	record := i.cachedAuthorities(keys)
	if record == nil {
		return nil, errors.New("this host has no cached CA record")
	}
	v, err := i.viewOf(record, 0, keys)
	i.now.Store(v)
	return i, err
}

// OwnOffline is Own without the store. Pass the certificate to RecordOwn later.
func (i *Issuer) OwnOffline(csr []byte) (*SVID, error) {
	c, err := ParseCSR(csr)
	if err != nil {
		return nil, err
	}
	svid, _, err := i.sign(i.now.Load(), issuance{id: i.OwnID(), csr: c, own: true})
	return svid, err
}

// RecordOwn writes the audit entry of a certificate from OwnOffline.
func (i *Issuer) RecordOwn(ctx context.Context, cert *x509.Certificate, d store.Durability) error {
	return i.o.Store.Update(store.WithPriority(ctx, store.Critical), d, func(tx store.Tx) error {
		req := issuance{id: i.OwnID(), csr: &CSR{}, via: "offline"}
		return i.commit(tx, req, i.now.Load().activeID, &Leaf{Serial: cert.SerialNumber, NotAfter: cert.NotAfter})
	})
}

// AdvertiseBootstrap sets the bootstrap port in this host's next certificates, and reports
// whether it has changed.
func (i *Issuer) AdvertiseBootstrap(port int) bool {
	return i.bootstrapPort.Swap(int64(port)) != int64(port)
}
