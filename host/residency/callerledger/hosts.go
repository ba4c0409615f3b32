package callerledger

import (
	"context"
	"slices"
	"time"

	"github.com/dodona-project/dodona/host/cluster"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A host of an earlier release keeps no ledger, so the time in which it runs is a gap. The callers
// that lose contact with it are entered in the ledger, with unknown rules.

// hostReasons returns why the hosts do not account for every caller, and those that ignore the regions.
// A host that has stopped counts until its callers have been taken over.
func hostReasons(tx store.ReadTx) (reasons []residency.Reason, older []string, err error) {
	listed, err := tx.Scan(hostsIndex, 0, store.MaxScore, 0)
	if err != nil {
		return nil, nil, err
	}
	isRunning, err := cluster.AnyWithoutAccounts(tx)
	if corruption.Ignore(err) != nil {
		return nil, nil, err
	}
	if isRunning || slices.ContainsFunc(listed, func(e store.Entry) bool { return e.Score != keepsLedger }) {
		reasons = append(reasons, residency.EarlierRelease)
	}
	if older, err = cluster.WithoutBoundaries(tx); len(older) > 0 {
		reasons = append(reasons, residency.OlderHost)
	}
	return reasons, older, corruption.Ignore(err)
}

func hostGaps(reasons []residency.Reason, fromMS, toMS int64) (gaps []residency.Gap) {
	for _, reason := range reasons {
		gaps = append(gaps, residency.Gap{Reason: reason, Risk: residency.MayCross, Count: 1, FromMS: fromMS, ToMS: toMS})
	}
	return gaps
}

// openHostGaps covers the time that the sweeps have not recorded yet.
func (a *assessor) openHostGaps(tx store.ReadTx) ([]residency.Gap, error) {
	if !a.table.Defined() {
		return nil, nil
	}
	reasons, _, err := hostReasons(tx)
	return hostGaps(reasons, a.now-stallTime.Milliseconds(), a.now), err
}

// auditHosts records the time since the previous sweep, if such a host has run in it.
func (t *Tracker) auditHosts(ctx context.Context, s survey) error {
	reasons := slices.Concat(s.reasons, t.hostReasons)
	if len(reasons) > 0 {
		if err := t.update(ctx, func(w *writer) error {
			fromMS := t.sweptMS
			if fromMS == 0 {
				fromMS = s.now - time.Since(t.started).Milliseconds()
			}
			slices.Sort(reasons)
			w.counted = hostGaps(slices.Compact(slices.Clone(reasons)), fromMS, w.now)
			return nil
		}); err != nil {
			return err
		}
	}
	t.sweptMS, t.hostReasons = s.now, s.reasons
	return nil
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
