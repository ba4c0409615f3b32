package host

import (
	"github.com/dodona-project/dodona/host/cluster/rules"
	"github.com/dodona-project/dodona/host/fsck/rulekinds"
	"github.com/dodona-project/dodona/host/service"
)

// newKeeper has a plane of its own, because a host on standby needs it to adopt a store.
func (h *Host) newKeeper(kept *rules.Copy) *rules.Keeper {
	st := h.store
	return rules.New(rules.Options{
		Store: st.Store, Copy: kept, Kinds: rulekinds.All(service.New(st.Store, st.Audit, st.HostID), st.Audit),
		Cluster: st.Cluster, HostID: st.HostID, Alarms: &h.alarms, Logger: h.log.Named("rules"),
	})
}
