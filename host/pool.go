package host

import (
	"encoding/hex"
	"os"

	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/rest"
	"github.com/dodona-project/dodona/host/pool/secret"
	"github.com/dodona-project/dodona/host/pool/source"
	"github.com/dodona-project/dodona/host/pool/supply"
)

// newSupplier creates the component that loads the pool's proxy lists and credentials.
func (h *Host) newSupplier(p *pool.Pool) (*supply.Supplier, error) {
	// All hosts of a store share the attestation key, so they derive the same key here.
	key, err := secret.ParseKey(hex.EncodeToString(h.signer.Derive("pool credentials")))
	if err != nil {
		return nil, err
	}
	return supply.New(p, supply.Options{
		Resolver: secret.NewResolver(h.config.PoolSecrets, os.LookupEnv), Key: key,
		Sources: source.Options{Dir: h.config.PoolLists}, Logger: h.log.Named("supply"),
		Generation: func() uint64 {
			if adoption := h.store.Store.Info().Adoption; adoption != nil {
				return adoption.Generation
			}
			return 0
		},
	}), nil
}

// openExtractionTokens loads pool.tokens_file. It returns nil if that is not set.
func (h *Host) openExtractionTokens() (*rest.Tokens, error) {
	file := h.config.PoolTokens
	if file == "" {
		return nil, nil
	}
	tokens, err := rest.OpenTokens(file, func(err error) {
		if err != nil {
			h.log.Error("invalid tokens file; keeping the previous tokens", "file", file, "error", err)
		}
	})
	if err != nil {
		return nil, &config.Error{Problems: []config.Problem{{Where: "pool.tokens_file", Text: err.Error()}}}
	}
	return tokens, nil
}
