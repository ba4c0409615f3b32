package embedded

import (
	"maps"
	"math/rand/v2"
	"strconv"
	"testing"
)

// Every earlier version must keep its content while the map grows and empties again.
func TestHashMapVersions(t *testing.T) {
	const keys, rounds = 3000, 60
	random := rand.New(rand.NewPCG(1, 2))
	var m hashMap[int]
	model := map[string]int{}
	var versions []hashMap[int]
	var models []map[string]int
	for round := range rounds {
		e := new(edit)
		for range 400 {
			key := strconv.Itoa(random.IntN(keys))
			if random.IntN(rounds) < round {
				m.delete(e, key)
				delete(model, key)
			} else {
				model[key] = random.Int()
				m.put(e, key, model[key])
			}
		}
		versions, models = append(versions, m), append(models, maps.Clone(model))
	}
	e := new(edit)
	for key := range model {
		m.delete(e, key)
	}
	if m.root != nil {
		t.Error("an empty map keeps nodes")
	}
	for i, version := range versions {
		if !maps.Equal(maps.Collect(version.all), models[i]) {
			t.Fatalf("version %d has changed", i)
		}
		for k := range keys {
			want, exists := models[i][strconv.Itoa(k)]
			if got, ok := version.get(strconv.Itoa(k)); got != want || ok != exists {
				t.Fatalf("version %d, key %d: got %d, %t, want %d, %t", i, k, got, ok, want, exists)
			}
		}
	}
}
