package callerledger

import (
	"crypto/sha256"
	"encoding/hex"
	"slices"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	clientPrefix = "presence/client/"
	hostPrefix   = "presence/host/"

	// Every client is in one of these indexes.
	connectedIndex = "presence/connected"
	missingIndex   = "presence/missing" // written only by hosts that keep no ledger
	endedIndex     = "presence/ended"   // by the time at which its record expires

	hostsIndex = "presence/hosts" // the host processes that may have sessions, as "HOST PROCESS"
	// keepsLedger is the score in hostsIndex of a process that records its callers in the ledger.
	keepsLedger = 1

	clientsPerTx = 128
)

// memberOf uses a hash, because the name of an xDS client can be any text.
func memberOf(name string) string {
	sum := sha256.Sum256([]byte(name))
	return hex.EncodeToString(sum[:16])
}

func clientKey(member string) string { return clientPrefix + member }

// Key names the record that [Lookup] reads.
func Key(reporter string) string { return clientKey(memberOf(reporter)) }

// load returns nil if there is no record, or a corrupt one.
func load(tx store.ReadTx, member string) (*statev1.Presence, error) {
	record := new(statev1.Presence)
	version, err := store.Load(tx, clientKey(member), record)
	if err != nil || version == 0 {
		return nil, corruption.Ignore(err)
	}
	return record, nil
}

func originOf(record *statev1.Presence) Origin {
	return Origin{Region: record.GetRegion(), IP: regions.IP(record.GetAddress())}
}

// Lookup returns the origin of a client that watches on any host, is missing, or has ended recently.
func Lookup(tx store.ReadTx, reporter string) (origin Origin, found bool, err error) {
	record, err := load(tx, memberOf(reporter))
	if record != nil || err != nil {
		return originOf(record), record != nil, err
	}
	c, err := loadCaller(tx, memberOf(reporter))
	if c == nil {
		return Origin{}, false, err
	}
	return c.origin(), true, nil
}

// list moves a client to an index, or removes it from all if that is empty.
func list(tx store.Tx, member, index string, score int64) error {
	for _, other := range []string{connectedIndex, missingIndex, endedIndex} {
		if other == index {
			continue
		}
		if err := tx.IndexDelete(other, member); err != nil {
			return err
		}
	}
	if index == "" {
		return tx.Delete(clientKey(member))
	}
	return tx.IndexPut(index, member, uint64(score))
}

// Connected is a client that watches on some host.
type Connected struct {
	Origin
	Service  string   // its own; empty = unknown
	Ingress  bool     // it stands for proxies, and watches their ingress rules
	Services []string // that it watches, sorted
}

// ListConnected returns the clients of all hosts. It may miss those of the last moment.
func ListConnected(tx store.ReadTx) (clients []Connected, err error) {
	entries, err := tx.Scan(connectedIndex, 0, 0, 0)
	if err != nil {
		return nil, err
	}
	if err := store.Fetch(tx, entries, clientKey); err != nil {
		return nil, err
	}
	for _, e := range entries {
		record, err := load(tx, e.Member)
		if err != nil {
			return nil, err
		}
		if record == nil {
			continue
		}
		var services []string
		for _, session := range record.Sessions {
			services = append(services, session.Services...)
		}
		slices.Sort(services)
		clients = append(clients, Connected{originOf(record), record.Service, record.Ingress, slices.Compact(services)})
	}
	return clients, nil
}

// Warnings describes a service's callers, on all hosts, whose region is unknown or doubtful.
func Warnings(tx store.ReadTx, service string) (warnings []string, err error) {
	table, err := regions.Load(tx)
	if err != nil || !table.Defined() {
		return nil, err
	}
	byHost, err := loadProblems(tx)
	for _, record := range byHost {
		for _, problem := range record.Problems {
			if problem.Service == service {
				warnings = append(warnings, problem.Text)
			}
		}
	}
	slices.Sort(warnings)
	return slices.Compact(warnings), err
}

// loadProblems returns the record of each member of hostsIndex.
func loadProblems(tx store.ReadTx) (map[string]*statev1.PresenceProblems, error) {
	hosts, err := tx.Scan(hostsIndex, 0, store.MaxScore, 0)
	if err != nil {
		return nil, err
	}
	if err := store.Fetch(tx, hosts, func(member string) string { return hostPrefix + member }); err != nil {
		return nil, err
	}
	byHost := map[string]*statev1.PresenceProblems{}
	for _, host := range hosts {
		byHost[host.Member] = new(statev1.PresenceProblems)
		if err := corruption.LoadOrEmpty(tx, hostPrefix+host.Member, byHost[host.Member]); err != nil {
			return nil, err
		}
	}
	return byHost, nil
}
