package service

import (
	"net/netip"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// locality returns nil unless regions are defined and the policy names no strategy.
func locality(tx store.ReadTx, policy *donav1.ServicePolicy, callers map[string]uint64) (*planner.Locality, error) {
	if policy.Strategy != "" {
		return nil, nil
	}
	table, err := loadRegions(tx)
	if err != nil || !table.Defined() {
		return nil, err
	}
	return &planner.Locality{Regions: table, CrossBoundary: policy.CrossBoundary, Callers: callers}, nil
}

// CallerRegion returns a function that places a caller by the regions of a snapshot.
func CallerRegion(declared string, ip netip.Addr) func(*snapshot.Built) string {
	return func(b *snapshot.Built) string { return b.Carry.(*Snapshot).regions.Caller(declared, ip).Region }
}

// CallerSuffix returns the [snapshot.Watcher.Suffix] that gives a caller its region, if it has not
// declared that one.
func CallerSuffix(declared string, ip netip.Addr) func(*snapshot.Built) proto.Message {
	place := CallerRegion(declared, ip)
	return func(b *snapshot.Built) proto.Message {
		region := place(b)
		if region == "" || region == declared {
			return nil
		}
		return &donav1.ConfigSnapshot{CallerRegion: region}
	}
}
