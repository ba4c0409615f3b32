package callerledger

import (
	"slices"

	"github.com/dodona-project/dodona/host/store"
)

// ListOrigins returns the origins of a service's callers that have not ended, connected or not. They may
// have made calls that they have not reported.
func ListOrigins(tx store.ReadTx, service string) (origins []Origin, err error) {
	ledger, err := ReadLedger(tx)
	if err != nil {
		return nil, err
	}
	for _, c := range ledger.callers {
		if c.UnknownRules || slices.Contains(c.services(), service) {
			origins = append(origins, c.origin())
		}
	}
	return origins, nil
}
