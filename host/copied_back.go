package host

import (
	"context"
	"crypto/x509"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
)

// A copyDetector notices that the whole data directory was replaced with an older copy. Nothing in the
// directory shows that, and a workload can report any version. But no workload can forge a certificate
// that the CA issued while, according to the store, no host was running.
type copyDetector struct {
	store   *embedded.Store
	issuer  *identity.Issuer
	started time.Time
}

// detectCopies returns the function that inspects each verified client certificate, or nil.
func detectCopies(st store.Store, issuer *identity.Issuer) func(*x509.Certificate) {
	own, isEmbedded := st.(*embedded.Store)
	if !isEmbedded || issuer == nil {
		return nil
	}
	return copyDetector{own, issuer, time.Now()}.inspect
}

func (d copyDetector) inspect(leaf *x509.Certificate) {
	signed := identity.SignedAt(leaf)
	if !signed.After(d.store.LastWritten()) || signed.After(d.started) {
		return
	}
	var isProof bool
	err := d.store.View(context.Background(), func(tx store.ReadTx) error {
		isProof = false
		loss, _, err := cluster.LastLoss(tx)
		if err != nil || !signed.After(loss) { // a restore or an adoption explains it
			return err
		}
		isProof, err = d.issuer.Forgot(tx, leaf)
		return err
	})
	if err == nil && isProof {
		d.store.Disown(fmt.Sprintf("the data directory is an older copy: its CA issued a certificate to %s at %s, but its data ends at %s",
			leaf.URIs[0], signed.UTC().Format(time.RFC3339), d.store.LastWritten().UTC().Format(time.RFC3339)))
	}
}
