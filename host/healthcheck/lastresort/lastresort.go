// Package lastresort reads the record of a service's silent endpoints. The service plane
// writes it, and rollouts use it to count the endpoints that serve without being eligible.
package lastresort

import (
	"errors"
	"time"

	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// InUseFor is how long a successful call shows that a last resort is serving.
const InUseFor = time.Minute

// MaxEndpoints limits a service's silent endpoints.
const MaxEndpoints = 256

// Key is the key of a service's record.
func Key(service string) string { return "svc/" + service + "/lastresort" }

// Load returns an empty record if it is missing or corrupt.
func Load(tx store.ReadTx, service string) (*statev1.LastResortState, error) {
	state := new(statev1.LastResortState)
	_, err := store.Load(tx, Key(service), state)
	if errors.Is(err, store.ErrDamaged) {
		return new(statev1.LastResortState), nil
	}
	return state, err
}

// InUse reports whether a variant has recently served as a last resort.
func InUse(state *statev1.LastResortState, variant string, now time.Time) bool {
	ms, served := state.ServedMs[variant]
	return served && now.Sub(time.UnixMilli(ms)) < InUseFor
}

// Silent counts a variant's silent endpoints.
func Silent(state *statev1.LastResortState, variant string) (n int) {
	for _, s := range state.Silent {
		if s.Endpoint.GetVariant() == variant {
			n++
		}
	}
	return n
}
