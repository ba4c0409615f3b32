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
		e := newEdit()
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
	e := newEdit()
	for key := range model {
		m.delete(e, key)
	}
	if m.root != nil {
		t.Error("an empty map keeps nodes")
	}
	for i, version := range versions {
		for _, other := range []int{i, max(i-1, 0), random.IntN(rounds)} {
			checkDiff(t, version, versions[other])
		}
		checkDiff(t, version, m)
		checkDiff(t, m, version)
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

// checkDiff verifies that the difference turns one version into the other, and is minimal.
func checkDiff(t *testing.T, from, to hashMap[int]) {
	t.Helper()
	patched := maps.Collect(from.all)
	from.diff(to, func(a, b *int) bool { return *a == *b }, func(key string, old, now *int) {
		before, had := patched[key]
		switch {
		case had != (old != nil) || had && before != *old:
			t.Fatalf("key %s: wrong old value", key)
		case now == nil:
			delete(patched, key)
		case had && before == *now:
			t.Fatalf("key %s has not changed", key)
		default:
			patched[key] = *now
		}
	})
	if !maps.Equal(patched, maps.Collect(to.all)) {
		t.Fatal("the difference is incomplete")
	}
}
