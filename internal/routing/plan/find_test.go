package plan

import "testing"

func TestFindRespectsSharesAndTiers(t *testing.T) {
	var candidates []Candidate
	for _, id := range []string{"a1", "a2", "a3", "b1", "b2"} {
		candidates = append(candidates, Candidate{ID: id, Group: id[:1], Weight: 1, Load: new(Load)})
	}
	picker := newTiers(map[string]uint32{"a": 0, "b": 1}, candidates, []uint64{1, 1, 0, 1, 1}, 0)
	for _, c := range []struct {
		chosen, pinned string
		found          bool
	}{{"a1", "a2", true}, {"a1", "a3", false}, {"a1", "b1", false}, {"b1", "b2", true}} {
		at, load := picker.Find(c.chosen, func(id string) bool { return id == c.pinned })
		if (load != nil) != c.found || c.found && candidates[at].ID != c.pinned {
			t.Errorf("%+v: got candidate %d, found %t", c, at, load != nil)
		}
	}
}
