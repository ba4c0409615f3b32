package rollout

import (
	"cmp"

	"github.com/dodona-project/dodona/host/release/callcounts"
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/release/verdict"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/comparegate"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Measuring reports whether a rollout step is evaluating the service's calls.
func (c *Controller) Measuring(tx store.ReadTx, service string) (bool, error) {
	var r statev1.Rollout
	err := records.LoadOptional(tx, records.Key(service), &r)
	return err == nil && running(&r), err
}

// WasMeasuring reports whether the service had a running rollout at the last tick. It does
// not read the store.
func (c *Controller) WasMeasuring(service string) (found bool) {
	if live := c.live.Load(); live != nil {
		_, found = (*live)[service]
	}
	return found
}

// watchList has the services whose calls the controller evaluated at a store revision.
type watchList struct {
	revision uint64
	services map[string]bool
}

func newWatchList(revision uint64, rollouts []store.Entry, pending []string) *watchList {
	w := &watchList{revision, map[string]bool{}}
	for _, e := range rollouts {
		w.services[e.Member] = true
	}
	for _, service := range pending {
		w.services[service] = true
	}
	return w
}

// Idle reports whether a service has no rollout, standby or unverified rollback. It does not
// read the store, and returns false for a snapshot version that is newer than the last tick.
func (c *Controller) Idle(service string, version uint64) bool {
	w := c.watched.Load()
	return w != nil && version <= w.revision && !w.services[service]
}

// AllIdle reports whether every service was idle at the last tick. It does not read the store.
func (c *Controller) AllIdle() bool {
	w := c.watched.Load()
	return w == nil || len(w.services) == 0
}

// ReportKeys lists the records that Report reads for these variants, for prefetching.
func (c *Controller) ReportKeys(service string, variants []string) []string {
	keys := []string{records.Key(service), callcounts.BakeKey(service)}
	for _, variant := range variants {
		keys = append(keys, callcounts.WindowKey(service, variant))
	}
	return keys
}

// Unattended reports whether this host could not roll back the service's canary, because the
// last tick failed or the gate's plugin is unavailable. It does not read the store.
func (c *Controller) Unattended(service string) bool {
	_, found := c.unattended.Load(service)
	return found && c.WasMeasuring(service)
}

func (c *Controller) noteAttended(service string, r *statev1.Rollout, err error) {
	plugins, known := c.o.Analyzer.(availability)
	for _, q := range r.GetSpec().GetAnalysis() {
		isGate := q.Provider == comparegate.Provider || q.Provider == verdict.SequentialProvider
		if known && isGate && !q.Advisory {
			err = cmp.Or(err, plugins.Available(q.Provider))
		}
	}
	if err != nil {
		c.unattended.Store(service, nil)
	} else {
		c.unattended.Delete(service)
	}
}
