package pool

import (
	"cmp"
	"encoding/hex"
	"slices"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"google.golang.org/protobuf/proto"
)

// sessionCounts returns the sticky sessions in a worker's report, by proxy. A worker need not
// report any.
func sessionCounts(r *statev1.WorkerRuntime) map[string]uint32 {
	var packed statev1.RuntimeCounters
	if proto.Unmarshal(r.GetCounters(), &packed) != nil {
		return nil
	}
	counts := map[string]uint32{}
	for _, c := range packed.Counters {
		if c.Sessions > 0 {
			counts[c.ProxyId] = c.Sessions
		}
	}
	for i, n := range packed.Sessions {
		if size := len(packed.Ids) / len(packed.Sessions); n > 0 {
			counts[hex.EncodeToString(packed.Ids[i*size:(i+1)*size])] = n
		}
	}
	return counts
}

// orderBySessions puts the proxies with the fewest sessions last, where drains begin. Unhealthy
// proxies keep their positions: they have no sessions, and a new worker must not get only those.
func orderBySessions(owned, unhealthy []string, sessions map[string]uint32) {
	if len(sessions) == 0 {
		return
	}
	fixed := map[string]bool{}
	for _, id := range unhealthy {
		fixed[id] = true
	}
	usable := slices.DeleteFunc(slices.Clone(owned), func(id string) bool { return fixed[id] })
	slices.SortStableFunc(usable, func(a, b string) int { return cmp.Compare(sessions[b], sessions[a]) })
	for i, id := range owned {
		if !fixed[id] {
			owned[i], usable = usable[0], usable[1:]
		}
	}
}
