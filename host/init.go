package host

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/store"
)

// An Operator is an identity of the kind admin/<name>, in PEM.
type Operator struct {
	ID                string
	Cert, Key, Bundle []byte
	Expires           time.Time
}

// InitActor is on record for what is issued at the machine of a host that does not
// run: whoever may read its data directory.
const InitActor = "local:init"

// An OperatorRequest says who is to be an operator, and what is replaced first.
type OperatorRequest struct {
	Name           string // admin/<name>
	NewAuthority   bool   // the active authority, by that of identity.ca_cert or a new one
	NewAttestation bool   // the attestation key, by that of audit.key_file or one that the next start makes
	Join           bool   // the store must already hold a cluster, and the data directory its keys
}

// IssueOperator issues an audited operator identity, valid for identity.operator_ttl.
// If the host is stopped, it opens the store and creates the CA if there is none. If the
// host is running, it calls it; replacing a key then fails with store.ErrRefused.
func IssueOperator(ctx context.Context, c *config.Config, req OperatorRequest, log hclog.Logger) (o *Operator, err error) {
	ctx = store.WithPriority(ctx, store.Critical)
	h := &Host{config: c, log: log, ledger: audit.New(c.TrustDomain), metrics: prometheus.NewRegistry()}
	if h.store, err = openStore(c, log.Named("store"), func(err error) { log.Error("the store closed after a fatal error", "error", err) }); err != nil {
		if errors.Is(err, store.ErrRefused) && !req.NewAuthority && !req.NewAttestation {
			if address := runningAddress(c.DataDir); address != "" {
				return recoverOperator(ctx, c, address, req.Name)
			}
		}
		return nil, err
	}
	defer func() { err = errors.Join(err, h.store.Close()) }()
	if h.id, err = hostID(c.DataDir); err != nil {
		return nil, err
	}
	if req.Join {
		if err := identity.RequireCA(ctx, h.store); err != nil {
			return nil, err
		}
	}
	if err := h.claim(ctx); err != nil {
		return nil, err
	}
	// Checked first, so that a rejected request replaces no key.
	id := "spiffe://" + c.TrustDomain + "/admin/" + req.Name
	if revoked, err := identity.IsRevoked(ctx, h.store, id); err != nil {
		return nil, err
	} else if revoked {
		return nil, fmt.Errorf("%s is revoked; choose another operator with --name", id)
	}
	replacedBy := ""
	if req.NewAuthority {
		replacedBy = InitActor
	}
	if err := h.openIssuer(ctx, replacedBy); err != nil {
		return nil, err
	}
	if h.issuer == nil {
		return nil, errors.New("this host does not issue identities in dev or plaintext mode")
	}
	if req.Join {
		if err := h.openSigner(ctx); err != nil {
			return nil, err
		}
	}
	if req.NewAttestation {
		if err := h.forgetSigner(ctx, InitActor); err != nil {
			return nil, err
		}
	}
	token, err := h.issuer.CreateToken(ctx, InitActor, identity.TokenRequest{Path: string(identity.Admin) + "/" + req.Name})
	if err != nil {
		return nil, err
	}
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	if err != nil {
		return nil, err
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
	if err != nil {
		return nil, err
	}
	issued, err := h.issuer.WithToken(ctx, token.Text, identity.Request{CSR: pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE REQUEST", Bytes: request})})
	if err != nil {
		return nil, fmt.Errorf("issue %s: %w", token.ID, err)
	}
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	if err != nil {
		return nil, err
	}
	return &Operator{ID: issued.ID.String(), Cert: issued.Cert, Key: pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret}), Bundle: issued.Bundle, Expires: issued.Expires}, nil
}
