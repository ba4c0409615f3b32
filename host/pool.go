package host

import (
	"context"
	"encoding/hex"
	"os"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/pool/rest"
	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/host/pool/source"
	"github.com/dodona-project/dodona/host/pool/supply"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// openPool makes the egress plane, what supplies it, and its part of the HTTP
// listener.
func (h *Host) openPool(actions store.Store, probes *probes) error {
	// All hosts of a store sign with one key, so they agree on this one too.
	key, err := secret.ParseKey(hex.EncodeToString(h.signer.Derive("pool credentials")))
	if err != nil {
		return err
	}
	h.pool = pool.New(pool.Options{
		Store: actions, Audit: h.ledger, HostID: h.id, Secrets: supplied{h}, Sources: supplied{h}, Compiler: h.strategy,
		Strategy: h.strategy.check, Probe: probes.checkAnywhere, Checks: brokered{h}, CheckInterval: h.config.CheckInterval,
		MaxCounters: h.config.ControlPlane.MaxRuntimeCounters, Logger: h.log.Named("pool"), Registerer: h.metrics,
	})
	h.supply = supply.New(h.pool, supply.Options{
		Resolver: secret.NewResolver(h.config.PoolSecrets, os.LookupEnv), Key: key,
		Sources: source.Options{Dir: h.config.PoolLists}, Logger: h.log.Named("supply"),
		Generation: func() uint64 {
			if adoption := h.store.Info().Adoption; adoption != nil {
				return adoption.Generation
			}
			return 0
		},
	})
	if file := h.config.PoolTokens; file != "" {
		h.extractTokens, err = rest.OpenTokens(file, func(err error) {
			if err != nil {
				h.log.Error("invalid tokens file; keeping the previous tokens", "file", file, "error", err)
			}
		})
		if err != nil {
			return &config.Error{Problems: []config.Problem{{Where: "pool.tokens_file", Text: err.Error()}}}
		}
	}
	return nil
}

// supplied is the pool's way to the credentials, which come after it.
type supplied struct{ h *Host }

func (s supplied) Credential(ref string, version uint32) (secret.Credential, bool) {
	return s.h.supply.Credential(ref, version)
}

func (s supplied) Statuses() map[string]*controlplanev1.SourceStatus { return s.h.supply.Statuses() }

func (s supplied) Preflight(ctx context.Context, c *poolconfig.Config) []string {
	return s.h.supply.Preflight(ctx, c)
}

// brokered is the pool's way to the checks, which come after it too.
type brokered struct{ h *Host }

func (b brokered) Hurry(tx store.Tx, plane, scope string, ids []string) error {
	return b.h.checks.Hurry(tx, plane, scope, ids)
}

func (b brokered) Again(tx store.Tx, plane, scope string, ids []string) error {
	return b.h.checks.Again(tx, plane, scope, ids)
}

func (b brokered) Braked(tx store.ReadTx, plane, scope string) (bool, error) {
	return b.h.checks.Braked(tx, plane, scope)
}
