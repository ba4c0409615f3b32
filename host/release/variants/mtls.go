package variants

import (
	"cmp"
	"slices"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// callersWithoutMTLS describes the connected callers that stay with stable during a move to mTLS,
// because the canary's ports would refuse them.
func (m *Manager) callersWithoutMTLS(tx store.ReadTx, service string, r *statev1.Rollout) ([]string, error) {
	if r.GetEndedMs() != 0 {
		return nil, nil
	}
	var record statev1.Connections
	err := corruption.LoadOrEmpty(tx, records.ConnectionsKey(service), &record)
	if err != nil || record.Plaintext.GetPorts() != statev1.PlaintextRule_PORTS_CLOSED {
		return nil, err
	}
	canary, canaryErr := m.Fleet.Instances(tx, service, r.GetSpec().GetCanaryVariant())
	stable, err := m.Fleet.Instances(tx, service, r.GetSpec().GetStableVariant())
	plaintext := func(e *statev1.EndpointState) bool { return !e.GetEndpoint().GetMtls() && !e.GetDraining() }
	moves := len(canary) > 0 && !slices.ContainsFunc(canary, plaintext) && slices.ContainsFunc(stable, plaintext)
	if err := cmp.Or(canaryErr, err); err != nil || !moves {
		return nil, err
	}
	return callerledger.ListWithoutMTLS(tx, service)
}
