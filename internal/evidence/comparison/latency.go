package comparison

import (
	"math"
	"time"
)

const (
	// minTimed is how many responses a quantile requires.
	minTimed = 3

	bucketsPerDoubling = 4
	firstBucket        = 250 * time.Microsecond
)

// histogram counts latencies in buckets that grow by about 19%.
type histogram []uint32

func (h histogram) with(latency time.Duration, n uint64) histogram {
	at := int(math.Round(bucketsPerDoubling * math.Log2(max(1, float64(latency)/float64(firstBucket)))))
	if at >= len(h) {
		h = append(h, make(histogram, at+1-len(h))...)
	}
	h[at] = uint32(min(uint64(h[at])+n, math.MaxUint32))
	return h
}

// quantile returns 0 if there are fewer than minTimed latencies.
func (h histogram) quantile(q float64) time.Duration {
	var total, below float64
	for _, n := range h {
		total += float64(n)
	}
	for i, n := range h {
		if below += float64(n); total >= minTimed && below >= q*total {
			return time.Duration(float64(firstBucket) * math.Exp2(float64(i)/bucketsPerDoubling))
		}
	}
	return 0
}
