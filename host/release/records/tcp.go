package records

import (
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/store"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// ConnectionsKey names the record that says how callers connect to a service. It is beside the
// sharing rule, so that one watch tells a host of every change that servers must hear of.
func ConnectionsKey(service string) string { return "shared/" + service + "/connections" }

// IsTCP reports whether a service is a TCP service, which has no releases.
func IsTCP(tx store.ReadTx, service string) (bool, error) {
	var connections statev1.Connections
	err := LoadOptional(tx, ConnectionsKey(service), &connections)
	return connections.Tcp != nil, err
}

// RejectTCP returns Precondition for a TCP service. feature is a plural, such as "rollouts".
func RejectTCP(tx store.ReadTx, service, feature string) error {
	if tcp, err := IsTCP(tx, service); err != nil || !tcp {
		return err
	}
	return refusal.New(refusal.Precondition,
		"%s is a TCP service, which cannot have %s; to switch its primary, run dona policy set %[1]s --primary ENDPOINT", service, feature)
}
