package hostidentity

import (
	"context"
	"fmt"
	"time"

	"github.com/spiffe/go-spiffe/v2/bundle/x509bundle"
	"github.com/spiffe/go-spiffe/v2/svid/x509svid"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity"
	sdkidentity "github.com/dodona-project/dodona/sdk/dona/identity"
)

// An Operator is an admin/<name> identity in PEM. It must stay convertible to host.Operator.
type Operator struct {
	ID                string
	Cert, Key, Bundle []byte
	Expires           time.Time
}

// IssueOperator issues admin/<name> on behalf of actor. The issuer must be open.
func (m *Manager) IssueOperator(ctx context.Context, actor, name string) (*Operator, error) {
	token, err := m.issuer.CreateToken(ctx, actor, identity.TokenRequest{Path: string(identity.Admin) + "/" + name})
	if err != nil {
		return nil, err
	}
	key, csr, err := newKeyAndCSR()
	if err != nil {
		return nil, err
	}
	issued, err := m.issuer.WithToken(ctx, token.Text, identity.Request{CSR: csr})
	if err != nil {
		return nil, fmt.Errorf("issue %s: %w", token.ID, err)
	}
	return &Operator{ID: issued.ID.String(), Cert: issued.Cert, Key: key, Bundle: issued.Bundle, Expires: issued.Expires}, nil
}

// RecoverOperator gets an operator's identity from the running host, authenticating
// with the CA key. The host audits it and enforces the revocation list.
func RecoverOperator(ctx context.Context, c *config.Config, address, name string) (*Operator, error) {
	id, err := identity.ParsePath(c.TrustDomain, "admin/"+name)
	if err != nil {
		return nil, fmt.Errorf("the operator's name %w", err)
	}
	given, next, err := configuredCAs(c)
	if err != nil {
		return nil, err
	}
	proofs, bundle, err := identity.RecoverySVIDs(id, c.DataDir, given, next)
	if err != nil {
		return nil, err
	}
	var svid *sdkidentity.SVID
	for _, proof := range proofs {
		source := struct {
			*x509svid.SVID
			*x509bundle.Bundle
		}{proof, bundle}
		if svid, err = sdkidentity.Renew(ctx, address, source); err == nil {
			break
		}
	}
	if err != nil {
		return nil, fmt.Errorf("the running host did not issue %s: %w; to recover as another operator, use --name", id, err)
	}
	o := &Operator{ID: id.String(), Expires: svid.Expires()}
	if o.Cert, o.Key, err = svid.X509.Marshal(); err != nil {
		return nil, err
	}
	o.Bundle, err = svid.Bundle.Marshal()
	return o, err
}
