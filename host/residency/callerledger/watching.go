package callerledger

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/person"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// ListWithoutMTLS describes the connected callers of a service that cannot use mTLS, sorted. It omits
// people, who must not hold a rollout. It reads the record of every connected client.
func ListWithoutMTLS(tx store.ReadTx, service string) (callers []string, err error) {
	entries, err := tx.Scan(connectedIndex, 0, 0, 0)
	if err != nil {
		return nil, err
	}
	if err := store.Fetch(tx, entries, clientKey); err != nil {
		return nil, err
	}
	lacks := func(s *statev1.PresenceSession) bool { return slices.Contains(s.WithoutMtls, service) }
	for _, e := range entries {
		record, err := load(tx, e.Member)
		if err != nil {
			return nil, err
		}
		if slices.ContainsFunc(record.GetSessions(), lacks) && !person.Is(record.Service) {
			callers = append(callers, cmp.Or(record.Service, "a caller")+" at "+cmp.Or(record.Address, "an unknown address"))
		}
	}
	slices.Sort(callers)
	return slices.Compact(callers), nil
}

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
