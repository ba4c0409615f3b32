package callerledger

import (
	"slices"

	"github.com/dodona-project/dodona/host/store"
)

// ListWatching returns the services of the callers that watch a service or have done so, for as long
// as the ledger keeps them. It has "" for a connected or missing caller without a name, and may
// have duplicates. It reads every caller's record.
func ListWatching(tx store.ReadTx, service string) (names []string, err error) {
	connected, err := ListConnected(tx)
	if err != nil {
		return nil, err
	}
	for _, client := range connected {
		if !client.Ingress && slices.Contains(client.Services, service) {
			names = append(names, client.Service)
		}
	}
	for _, index := range []string{openIndex, expiryIndex} {
		entries, err := scanAll(tx, index)
		if err != nil {
			return nil, err
		}
		if err := store.Fetch(tx, entries, callerKey); err != nil {
			return nil, err
		}
		for _, e := range entries {
			c, err := loadCaller(tx, e.Member)
			if err != nil {
				return nil, err
			}
			if c == nil || !slices.Contains(c.services(), service) {
				continue
			}
			if c.Service != "" || c.EndedMs == 0 {
				names = append(names, c.Service)
			}
		}
	}
	return names, nil
}
