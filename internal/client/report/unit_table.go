package report

import (
	"crypto/sha256"
	"hash/maphash"
	"slices"
)

// unitTable holds the exposures of one batch by unit. Nearly every call adds a unit, so the
// entries are adjacent in memory and are reused, which a map with such a large key cannot offer.
type unitTable struct {
	units  []exposed
	byHash map[uint64]int // index in units; a collision takes the next free hash
}

var unitSeed = maphash.MakeSeed()

func (k *exposureKey) hash() uint64 {
	length := int(k.unit.len)
	if length < 0 {
		length = sha256.Size
	}
	return maphash.Bytes(unitSeed, k.unit.text[:length])
}

// find returns a unit's entry, which is valid until the next add, or nil.
func (t *unitTable) find(k *exposureKey, hash uint64) *exposed {
	for ; ; hash++ {
		i, used := t.byHash[hash]
		if !used {
			return nil
		}
		if x := &t.units[i]; x.exposureKey == *k {
			return x
		}
	}
}

// add returns an empty entry for a unit that has none.
func (t *unitTable) add(k *exposureKey, hash uint64) *exposed {
	if t.byHash == nil {
		t.byHash = map[uint64]int{}
	}
	for _, used := t.byHash[hash]; used; _, used = t.byHash[hash] {
		hash++
	}
	i := len(t.units)
	t.byHash[hash] = i
	t.units = slices.Grow(t.units, 1)[:i+1]
	x := &t.units[i]
	x.exposureKey, x.missed, x.notes = *k, 0, x.notes[:0]
	return x
}

func (t *unitTable) clear() {
	for i := range t.units {
		t.units[i].program = nil // so that an old snapshot can be collected
	}
	t.units = t.units[:0]
	clear(t.byHash)
}
