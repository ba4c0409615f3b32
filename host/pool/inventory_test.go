package pool

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestInventoryListsStaySortedAndImmutable(t *testing.T) {
	random := rand.New(rand.NewPCG(5, 6))
	v, model := newInventory(nil), map[string]*statev1.ProxyState{}
	for round := range 300 {
		updates := map[string]mirrored{}
		for range 1 + random.IntN(40) {
			id := strconv.Itoa(random.IntN(100))
			if random.IntN(4) == 0 {
				updates[id] = mirrored{}
				delete(model, id)
				continue
			}
			model[id] = &statev1.ProxyState{Id: id, Upstream: "dc", ExpiresMs: random.Int64N(3)}
			updates[id] = mirrored{version: uint64(round + 1), state: model[id]}
		}
		published := v.upstreams["dc"]
		before := slices.Clone(published)
		v.apply(updates)
		if !slices.Equal(v.upstreams["dc"], slices.SortedFunc(maps.Values(model), byExpiry)) {
			t.Fatalf("round %d: the list differs from the model", round)
		}
		if !slices.Equal(published, before) {
			t.Fatalf("round %d: an earlier list was changed", round)
		}
	}
}
