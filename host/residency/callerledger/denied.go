package callerledger

import (
	"iter"

	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Unplaced yields each service that a client of this host watches although it cannot be placed. The
// Tracker is locked meanwhile.
func (t *Tracker) Unplaced(table *regions.Table) iter.Seq2[string, Client] {
	return func(yield func(string, Client) bool) {
		t.mu.Lock()
		defer t.mu.Unlock()
		for _, c := range t.clients {
			if c.Kind == Ingress || !c.placeIn(table).Unplaced {
				continue
			}
			for service := range c.watches {
				if !yield(service, c.Client) {
					return
				}
			}
		}
	}
}

// ShareDenied sets the denied callers that the next sweep publishes for this host.
func (t *Tracker) ShareDenied(denied []*statev1.DeniedCaller) { t.denied.Store(&denied) }

// DeniedElsewhere returns what the other hosts have shared.
func (t *Tracker) DeniedElsewhere(tx store.ReadTx) (denied []*statev1.DeniedCaller, err error) {
	byHost, err := loadProblems(tx)
	host, process := t.hosts.Self()
	delete(byHost, host+" "+process)
	for _, record := range byHost {
		denied = append(denied, record.Denied...)
	}
	return denied, err
}
