package pool

import (
	"context"
	"slices"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// LoginState is what decides whether a list's notes are a proxy's login. The zero value is that
// of a proxy that is not in the pool.
type LoginState struct {
	State      controlplanev1.ProxyStatus_State
	AuthFailed bool // in its last check; always false while it is available
}

// LoginStates returns the states of an upstream's proxies by ID.
func (p *Pool) LoginStates(ctx context.Context, upstream string) (map[string]LoginState, error) {
	all, err := p.inventory.read(ctx)
	if err != nil {
		return nil, err
	}
	states := make(map[string]LoginState, len(all[upstream]))
	var unavailable []store.Entry
	for _, s := range all[upstream] {
		states[s.Id] = LoginState{State: s.State}
		if s.State != ownership.Available {
			unavailable = append(unavailable, store.Entry{Member: s.Id})
		}
	}
	for some := range slices.Chunk(unavailable, inventoryBatch) {
		if err := p.o.Store.View(ctx, func(tx store.ReadTx) error {
			if err := store.Fetch(tx, some, healthKey); err != nil {
				return err
			}
			for _, e := range some {
				h := new(statev1.ProxyHealth)
				if err := corruption.LoadOrEmpty(tx, healthKey(e.Member), h); err != nil {
					return err
				}
				states[e.Member] = LoginState{states[e.Member].State, h.AuthFailed}
			}
			return nil
		}); err != nil {
			return nil, err
		}
	}
	return states, nil
}
