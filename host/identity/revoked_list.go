package identity

import (
	"encoding/hex"
	"maps"
	"slices"
	"sync"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Follow calls publish with the list as servers receive it, immediately and after each change.
// The calls do not overlap, and the last one has the current list.
func (r *Revocations) Follow(publish func([]*donav1.RevokedIdentity)) {
	var mu sync.Mutex
	update := func() {
		mu.Lock()
		defer mu.Unlock()
		publish(r.list())
	}
	r.OnChange(update)
	update()
}

// list identifies the entries by digest, because a corrupt record has lost its SPIFFE ID.
func (r *Revocations) list() []*donav1.RevokedIdentity {
	all := *r.byDigest.Load()
	var list []*donav1.RevokedIdentity
	for _, member := range slices.Sorted(maps.Keys(all)) {
		sum, err := hex.DecodeString(member)
		if err != nil {
			continue // no ID has this digest
		}
		entry := &donav1.RevokedIdentity{SpiffeIdSha256: sum}
		if all[member].GetReinstated() {
			entry.ReinstatedUnix = all[member].GetCutoffUnix()
		}
		list = append(list, entry)
	}
	return list
}
