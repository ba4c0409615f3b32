package host

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/fsck"
	"github.com/dodona-project/dodona/host/identity"
	"github.com/dodona-project/dodona/host/release/rollout"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/wiring/auditjobs"
	"github.com/dodona-project/dodona/host/wiring/hostidentity"
	"github.com/dodona-project/dodona/host/wiring/hoststore"
)

// An Operator is an admin/<name> identity, with its certificate, key and bundle in PEM.
type Operator struct {
	ID                string
	Cert, Key, Bundle []byte
	Expires           time.Time
	NewCluster        bool // the store had no CA before this identity was issued
}

// InitActor is the audited actor of commands that open a stopped host's store. It stands
// for any user who can read the data directory.
const InitActor = "local:init"

// An OperatorRequest names the operator to issue, and the keys to replace first.
type OperatorRequest struct {
	Name           string // admin/<name>
	NewAuthority   bool   // replace the active CA with identity.ca_cert or a new one
	NewAttestation bool   // replace the attestation key with audit.key_file or one that the next start generates
	Join           bool   // the store must already hold a cluster, and the data directory its keys
}

// IssueOperator issues an audited operator identity, valid for identity.operator_ttl.
// If the host is stopped, it opens the store and creates the CA if there is none. If the
// host is running, it calls it; replacing a key then fails with store.ErrRefused.
func IssueOperator(ctx context.Context, c *config.Config, req OperatorRequest, log hclog.Logger) (o *Operator, err error) {
	ctx = store.WithPriority(ctx, store.Critical)
	s, err := hoststore.OpenOffline(c, log.Named("store"), func(err error) { log.Error("the store closed after a fatal error", "error", err) })
	if err != nil {
		if errors.Is(err, store.ErrRefused) && !req.NewAuthority && !req.NewAttestation {
			if address := runningAddress(c.DataDir); address != "" {
				recovered, err := hostidentity.RecoverOperator(ctx, c, address, req.Name)
				return operatorOf(recovered, false), err
			}
		}
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	st, err := hoststore.New(hoststore.Options{Config: c, Store: s, Version: buildVersion, Logger: log})
	if err != nil {
		return nil, err
	}
	noCA := identity.RequireCA(ctx, s)
	if req.Join && noCA != nil {
		return nil, noCA
	}
	if err := st.Cluster.Claim(ctx); err != nil {
		return nil, err
	}
	// Checked first, so that a rejected request replaces no key.
	id := "spiffe://" + c.TrustDomain + "/admin/" + req.Name
	known := identity.NewRevocations(identity.OpenRules(c.DataDir, log))
	if revoked, err := known.IsRevoked(ctx, s, id); err != nil {
		return nil, err
	} else if revoked {
		return nil, fmt.Errorf("%s is revoked; choose another operator with --name", id)
	}
	replacedBy := ""
	if req.NewAuthority {
		replacedBy = InitActor
	}
	ids := hostidentity.New(hostidentity.Options{Config: c, Logger: log, Registerer: prometheus.NewRegistry()})
	if err := ids.OpenIssuer(ctx, st, replacedBy); err != nil {
		return nil, err
	}
	if ids.Issuer() == nil {
		return nil, errors.New("this host does not issue identities in dev or plaintext mode")
	}
	if req.Join {
		if _, err := auditjobs.OpenSigner(ctx, c, st, log); err != nil {
			return nil, err
		}
	}
	if req.NewAttestation {
		if err := auditjobs.ResetSigner(ctx, c, st, InitActor); err != nil {
			return nil, err
		}
	}
	issued, err := ids.IssueOperator(ctx, InitActor, req.Name)
	return operatorOf(issued, errors.Is(noCA, store.ErrRefused)), err
}

func operatorOf(o *hostidentity.Operator, newCluster bool) *Operator {
	if o == nil {
		return nil
	}
	return &Operator{ID: o.ID, Cert: o.Cert, Key: o.Key, Bundle: o.Bundle, Expires: o.Expires, NewCluster: newCluster}
}

// AdoptStore adopts a foreign store with the configuration and data directory of
// a stopped host. It needs no certificate, which a host cannot issue on a foreign
// store. The next host to use the store writes the audit entry. The warnings name the
// rollouts that are paused.
func AdoptStore(ctx context.Context, c *config.Config, reason string, log hclog.Logger) (warnings []string, err error) {
	if _, err := os.Stat(c.DataDir); err != nil && c.Store == "embedded" { // opening it would create a store
		return nil, fmt.Errorf("%w; pass the host's --config or --data-dir", err)
	}
	s, err := hoststore.OpenOffline(c, log, nil)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, s.Close()) }()
	if err := hoststore.Adopt(ctx, s, InitActor, reason); err != nil {
		return nil, fmt.Errorf("%s: %w", c.Store, err)
	}
	return append(rollout.RestoreWarnings(ctx, s), fsck.RuleWarnings(ctx, s, c.DataDir)...), nil
}
