// Package sharing stores which workloads and people may watch and call a service. Package service changes the
// rules, and package api enforces them and sends them to the servers.
package sharing

import (
	"cmp"
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/release/records"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// Prefix is the store prefix below which a change may move who watches.
	Prefix = "shared/"
	// Everyone stands for every workload of the trust domain, and for no person.
	Everyone = "*"
)

// Key names a service's record.
func Key(service string) string { return Prefix + service }

// Access says who may call one service. It must not be modified.
type Access struct {
	Service string
	Rule    *donav1.SharedService // nil = everyone may
	Origin  statev1.SharedState_Origin
	TCP     bool
	Stored  bool // the rule has a record
}

// Keys lists the records that Load reads.
func Keys(services ...string) (keys []string) {
	for _, service := range services {
		keys = append(keys, Key(service), records.ConnectionsKey(service))
	}
	return keys
}

// Load also works for a service that does not exist. The access is meaningless after an error.
func Load(tx store.ReadTx, service string) (Access, error) {
	if _, err := tx.GetMany(Keys(service)...); err != nil { // in one round trip
		return Access{}, err
	}
	var record statev1.SharedState
	var connections statev1.Connections
	version, recordErr := stored.Load(tx, Key(service), &record)
	_, err := stored.LoadDerived(tx, records.ConnectionsKey(service), &connections)
	// A host of the previous release deletes the record when it clears a rule.
	if version == 0 && connections.Tcp.GetRequiresSharing() {
		proto.Merge(&record, Closed(service))
	}
	access := Access{Service: service, Rule: record.Shared, Origin: record.Origin, TCP: connections.Tcp != nil, Stored: version != 0}
	return access, cmp.Or(recordErr, err)
}

// Closed returns the record of a TCP service without a rule. It is stored, because a host of the
// previous release admits everyone to a service without a record.
func Closed(service string) *statev1.SharedState {
	return &statev1.SharedState{Shared: &donav1.SharedService{Service: service}, Origin: statev1.SharedState_ORIGIN_TCP_DEFAULT}
}

// CloseByDefault runs when a service becomes a TCP service. It keeps any rule, even a corrupt one.
func CloseByDefault(tx store.Tx, service string) error {
	record, err := tx.Get(Key(service))
	if err != nil || record.Exists() {
		return err
	}
	return store.Save(tx, Key(service), Closed(service))
}

// UndoDefault runs when a service is no longer a TCP service.
func UndoDefault(tx store.Tx, service string) error {
	var record statev1.SharedState
	_, err := stored.LoadDerived(tx, Key(service), &record)
	if err != nil || record.Origin != statev1.SharedState_ORIGIN_TCP_DEFAULT {
		return err
	}
	return tx.Delete(Key(service))
}

// IsDefault reports whether the service has no rule of its own.
func (a Access) IsDefault() bool {
	return a.Rule == nil || a.Origin == statev1.SharedState_ORIGIN_TCP_DEFAULT
}

// ByAdmin reports whether an admin has set the rule.
func (a Access) ByAdmin() bool {
	return a.Rule != nil && a.Origin == statev1.SharedState_ORIGIN_UNSPECIFIED
}

// AwaitsUpgrade reports whether it is a TCP service that the previous release has left open.
func (a Access) AwaitsUpgrade() bool { return a.TCP && a.Rule == nil }

// OpenByUpgrade reports whether it admits everyone only because the upgrade did not know its callers.
func (a Access) OpenByUpgrade() bool {
	return a.Origin == statev1.SharedState_ORIGIN_UPGRADE && slices.Contains(a.Rule.GetConsumers(), Everyone)
}

func (a Access) isMember(caller string) bool { return a.TCP && caller == a.Service }

// Admits reports whether the service is shared with a caller, wherever that is. caller may be empty.
func (a Access) Admits(caller string) bool {
	if person.Is(caller) {
		return slices.Contains(a.Rule.GetConsumers(), caller)
	}
	if a.Rule == nil || a.isMember(caller) {
		return true
	}
	return slices.Contains(a.Rule.Consumers, Everyone) || slices.Contains(a.Rule.Consumers, caller)
}

// MayWatch reports whether a caller in a region may watch the service.
func (a Access) MayWatch(caller, region string) bool {
	regions := a.Rule.GetAllowedRegions()
	inRegion := len(regions) == 0 || slices.Contains(regions, region)
	return a.isMember(caller) || a.Admits(caller) && inRegion
}

// Denial explains why a caller may not watch, and how to let it. It reveals neither the other
// consumers nor the kind of service.
func (a Access) Denial(caller, region string) string {
	switch {
	case a.Admits(caller) && region == "":
		return fmt.Sprintf("%s is shared only in some regions, and the caller declares none; pass it --region, or have an admin change the regions with dona share set %[1]s", a.Service)
	case a.Admits(caller):
		return fmt.Sprintf("%s is not shared in region %s; an admin can change the regions with dona share set %[1]s", a.Service, region)
	case a.Rule == nil:
		return fmt.Sprintf("%s is not shared with %s; an admin can grant access with dona share set %[1]s --consumer '*,%[2]s'", a.Service, caller)
	case caller == "":
		return fmt.Sprintf("%s is not shared with callers that have no name; name the caller with --caller or dona.WithCaller, and have an admin run dona share add %[1]s --consumer NAME", a.Service)
	}
	return fmt.Sprintf("%s is not shared with %s; an admin can grant access with dona share add %[1]s --consumer %[2]s", a.Service, caller)
}

// Consumers lists the callers that a server admits. tcpPort says that the server is the port of a
// TCP endpoint, which listens before its registration makes the service a TCP service.
func (a Access) Consumers(tcpPort bool) []string {
	aboutToClose := tcpPort && !a.TCP
	if a.Rule == nil && !aboutToClose {
		return []string{Everyone}
	}
	consumers := a.Rule.GetConsumers()
	if (a.TCP || tcpPort) && !slices.Contains(consumers, a.Service) {
		return append(slices.Clone(consumers), a.Service)
	}
	return consumers
}

// Status returns the rule for a status, or nil if everyone may call.
func (a Access) Status() *donav1.SharedService {
	if a.Rule == nil {
		return nil
	}
	rule := proto.CloneOf(a.Rule)
	rule.Nobody = len(rule.Consumers) == 0
	return rule
}
