package embedded

import (
	"maps"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"github.com/dodona-project/dodona/host/store"
)

// Readers keep old states, and a failed flush continues from one.
func TestIndexVersions(t *testing.T) {
	const members, rounds = 2000, 80
	random := rand.New(rand.NewPCG(3, 4))
	states, models := []*state{newState()}, []map[string]uint64{{}}
	for round := range rounds {
		base := max(round-random.IntN(2), 0)
		model := maps.Clone(models[base])
		var tx store.TxWrites
		for range 300 {
			w := store.IndexWrite{Index: "i", Member: strconv.Itoa(random.IntN(members)), Score: random.Uint64N(100)}
			if w.Delete = random.IntN(rounds) < round; w.Delete {
				delete(model, w.Member)
			} else {
				model[w.Member] = w.Score
			}
			tx.Indexes = append(tx.Indexes, w)
		}
		states, models = append(states, states[base].apply([]store.TxWrites{tx}, newDirty(0))), append(models, model)
	}
	for i, s := range states {
		for _, q := range []store.ScanQuery{{To: store.MaxScore, Limit: members}, {To: 99, Limit: 7}, {From: 20, To: 60, Limit: members}} {
			var want []store.Entry
			for member, score := range models[i] {
				if score >= q.From && score <= q.To {
					want = append(want, store.Entry{Member: member, Score: score})
				}
			}
			slices.SortFunc(want, store.CompareEntries)
			if got := s.scan("i", q.From, q.To, q.Limit); !slices.Equal(got, want[:min(len(want), q.Limit)]) {
				t.Fatalf("state %d, scan %+v: got %v, want %v", i, q, got, want)
			}
		}
	}
}

// A flush starts early after many changes, which a few busy records must not cause.
func TestDirtyCountsARecordOnce(t *testing.T) {
	tx := store.TxWrites{
		Records: []store.Write{{Key: "k", Value: []byte("v")}},
		Indexes: []store.IndexWrite{{Index: "i", Member: "absent", Delete: true}},
	}
	s := newState()
	for flush := range 3 {
		d := newDirty(s.revision)
		if s = s.apply([]store.TxWrites{tx, tx, tx}, d); d.len() != 1 {
			t.Errorf("flush %d: %d changes, want 1", flush, d.len())
		}
	}
}
