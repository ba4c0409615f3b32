package callerledger

import (
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A host of an earlier release kept no ledger. The callers that it left in the store are entered in
// the ledger, with unknown rules. Package cluster records the time in which it ran as a gap.

// openHostGaps covers the time until a sweep has taken over the callers of such a host.
func (a *assessor) openHostGaps(tx store.ReadTx) ([]residency.Gap, error) {
	if !a.table.Defined() {
		return nil, nil
	}
	listed, err := tx.Scan(hostsIndex, 0, keepsLedger-1, 1)
	if err != nil || len(listed) == 0 {
		return nil, err
	}
	return []residency.Gap{{Reason: residency.EarlierRelease, Risk: residency.MayCross, Count: 1, FromMS: a.now - stallTime.Milliseconds(), ToMS: a.now}}, nil
}

// markLeft notes that a client has no watch left, although this host has not seen it leave. If a host
// that keeps no ledger had the client, sinceMS is when that lost it; otherwise it is 0.
func (w *writer) markLeft(id string, record *statev1.Presence, services []string, sinceMS int64) error {
	c, err := loadCaller(w.tx, id)
	switch {
	case err != nil:
		return err
	case c == nil && sinceMS != 0 && !record.Ingress:
		c = w.newCaller(id, nil, min(sinceMS, w.now))
		c.Service, c.Region, c.Address, c.UnknownRules = record.Service, record.Region, record.Address, true
	case c == nil, c.EndedMs != 0:
		return nil
	}
	for _, service := range services {
		c.watch(service)
	}
	c.LeftMs = w.now
	return w.save(c)
}
