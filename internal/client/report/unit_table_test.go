package report

import (
	"testing"

	"github.com/dodona-project/dodona/sdk/dona/decide"
)

func TestUnitTableSeparatesEqualHashes(t *testing.T) {
	var e event
	e.setUnit("user-1")
	keys := []exposureKey{{new(decide.Program), e.who()}, {new(decide.Program), e.who()}, {new(decide.Program), e.who()}}
	var table unitTable
	for range 2 { // the second round reuses the entries
		for i := range keys {
			k := &keys[i]
			if table.find(k, k.hash()) != nil {
				t.Fatalf("snapshot %d was found before it was added", i)
			}
			x := table.add(k, k.hash())
			if x.missed != 0 || len(x.notes) != 0 {
				t.Fatalf("a new entry has %+v", x)
			}
			x.missed, x.notes = uint64(i+1), append(x.notes, exposure{})
		}
		for i := range keys {
			if x := table.find(&keys[i], keys[i].hash()); x == nil || x.missed != uint64(i+1) {
				t.Errorf("snapshot %d has %+v", i, x)
			}
		}
		table.clear()
	}
}
