package reports

import (
	"math"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestLatenciesMustMatchTheCount(t *testing.T) {
	for _, c := range []struct {
		latencies []uint64
		counts    []uint32
		valid     bool
	}{
		{nil, nil, true},
		{[]uint64{1, 9}, []uint32{1, 2}, true},
		{[]uint64{1, 9}, []uint32{3}, false},
		{nil, []uint32{3}, false},
		{[]uint64{1, 9}, []uint32{math.MaxUint32, 4}, false},
		{[]uint64{math.MaxUint64}, []uint32{3}, false},
	} {
		if validCall(&donav1.CallOutcome{Count: 3, LatenciesUs: c.latencies, LatencyCounts: c.counts}) != c.valid {
			t.Errorf("wrong result for %+v", c)
		}
	}
}
