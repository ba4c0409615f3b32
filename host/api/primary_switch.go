package api

import (
	"github.com/dodona-project/dodona/host/snapshot"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// primaryEpoch returns the epoch of the primary in one version of a service's snapshot. It is 0 unless
// that version is current, because a caller of an earlier one is about to confirm the next.
func primaryEpoch(feeds *snapshot.Feeds, service string, version uint64) uint64 {
	config, _ := feeds.Current(service).(*donav1.ConfigSnapshot)
	if config.GetVersion() != version {
		return 0
	}
	return config.GetConnection().GetPrimaryEpoch()
}
