package variants

import (
	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// tcpStatus describes a variant of a TCP service, and returns nil for another service. Such a
// variant is never told to stop, whatever was recorded before the service became a TCP service.
func (m *Manager) tcpStatus(tx store.ReadTx, service, variant string) (*donav1.VariantStatus, error) {
	var connections statev1.Connections
	if err := records.LoadOptional(tx, records.ConnectionsKey(service), &connections); err != nil || connections.Tcp == nil {
		return nil, err
	}
	instances, err := m.Records.Instances(tx, service, variant)
	st := &donav1.VariantStatus{
		Service: service, Variant: variant, Cause: donav1.VariantStatus_CAUSE_OTHER,
		State: donav1.VariantStatus_STATE_UNKNOWN, Reason: "it has no endpoint",
	}
	if len(instances) > 0 {
		st.State = donav1.VariantStatus_STATE_HELD
		st.Reason = "only the primary of a TCP service gets connections; to switch it, run dona policy set " + service + " --primary ENDPOINT"
	}
	for _, e := range instances {
		if connections.Tcp.Balanced {
			if e.Replica == connections.Tcp.BalancesReplicas {
				st.State, st.Outcome, st.Reason = donav1.VariantStatus_STATE_SERVING, promoted, "connections are balanced over its endpoints"
			}
			continue
		}
		for _, primary := range connections.Tcp.Primaries {
			if primary.Id == e.Endpoint.Id && primary.Region == e.Endpoint.Region {
				st.State, st.Outcome, st.Reason = donav1.VariantStatus_STATE_SERVING, promoted, "its endpoint "+primary.Id+" is a primary"
				return st, err
			}
		}
	}
	return st, err
}
