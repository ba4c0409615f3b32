package callstats

import (
	"math/bits"
	"slices"
	"time"

	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// Latencies below 8 µs have a bucket each. Above that there are eight buckets per doubling, so
// a latency is accurate to 1/8. Bucket 0 means that the latency was not measured.
const (
	perDoubling = 8
	subBits     = 3
	topBits     = 36 // 2^36 µs is about 19 hours

	// Buckets is the number of buckets. The last one has no upper limit.
	Buckets = (topBits - subBits + 1) * perDoubling
)

func bucketOf(us uint64) int {
	if us < perDoubling {
		return int(us)
	}
	exp := bits.Len64(us) - 1 // at least subBits
	if exp >= topBits {
		return Buckets - 1
	}
	return (exp-subBits+1)*perDoubling + int(us>>(exp-subBits))&(perDoubling-1)
}

// BucketLow is the smallest latency of a bucket, in microseconds.
func BucketLow(i int) uint64 {
	if i < perDoubling {
		return uint64(i)
	}
	exp := i/perDoubling + subBits - 1
	return uint64(perDoubling+i%perDoubling) << (exp - subBits)
}

// Add counts calls that took us microseconds.
func Add(h *statev1.Histogram, us uint64, count uint64, success bool) {
	AddUntimed(h, count, success)
	h.Counts = addAt(h.Counts, bucketOf(us), count)
}

// AddUntimed counts calls from an xDS load report, which has no latencies.
func AddUntimed(h *statev1.Histogram, count uint64, success bool) {
	h.Requests += count
	if !success {
		h.Errors += count
	}
}

// AddAbandoned counts calls that their caller cancelled after us microseconds.
func AddAbandoned(h *statev1.Histogram, us uint64, count uint64) {
	h.Abandoned = addAt(h.Abandoned, bucketOf(us), count)
}

func addAt(counts []uint64, at int, n uint64) []uint64 {
	if at >= len(counts) {
		counts = append(counts, make([]uint64, at+1-len(counts))...)
	}
	counts[at] += n
	return counts
}

func addAll(sum, counts []uint64) []uint64 {
	for i, n := range slices.Backward(counts) {
		sum = addAt(sum, i, n)
	}
	return sum
}

func addTo(sum, h *statev1.Histogram) {
	sum.Requests += h.GetRequests()
	sum.Errors += h.GetErrors()
	sum.Counts = addAll(sum.Counts, h.GetCounts())
	sum.Abandoned = addAll(sum.Abandoned, h.GetAbandoned())
	sum.Symptoms = addAll(sum.Symptoms, h.GetSymptoms())
	sum.Sampled += h.GetSampled()
}

// Halve divides every count by two.
func Halve(h *statev1.Histogram) {
	h.Requests /= 2
	h.Errors /= 2
	h.Sampled /= 2
	for _, counts := range [][]uint64{h.Counts, h.Abandoned, h.Symptoms} {
		for i := range counts {
			counts[i] /= 2
		}
	}
}

// AddSymptom counts calls with the symptom at an index.
func AddSymptom(h *statev1.Histogram, symptom uint32, count uint64) {
	h.Symptoms = addAt(h.Symptoms, int(symptom), count)
}

// SymptomCount returns the number of calls with the symptom at an index.
func SymptomCount(h *statev1.Histogram, symptom uint32) uint64 {
	if int(symptom) >= len(h.GetSymptoms()) {
		return 0
	}
	return h.Symptoms[symptom]
}

// Sum returns a new histogram. Nil histograms are empty.
func Sum(histograms ...*statev1.Histogram) *statev1.Histogram {
	all := &statev1.Histogram{}
	for _, h := range histograms {
		addTo(all, h)
	}
	return all
}

// SumAfter adds up the part of a window that is later than a Unix second.
func SumAfter(w *statev1.Window, second int64) *statev1.Histogram {
	all := &statev1.Histogram{}
	for _, b := range w.GetBuckets() {
		if b.GetSecond() > second {
			addTo(all, b.GetCalls())
		}
	}
	return all
}

// Total adds up all buckets.
func Total(counts []uint64) (n uint64) {
	for _, count := range counts {
		n += count
	}
	return n
}

// Failures is the rate of failed calls among the completed ones.
func Failures(h *statev1.Histogram) Rate { return Rate{h.GetErrors(), h.GetRequests()} }

// Unanswered is the rate of calls that failed or were abandoned.
func Unanswered(h *statev1.Histogram) Rate {
	abandoned := Total(h.GetAbandoned())
	return Failures(h).Plus(Rate{abandoned, abandoned})
}

// Timed counts the calls that were reported individually.
func Timed(h *statev1.Histogram) uint64 { return min(Total(h.GetCounts()), h.GetRequests()) }

// LoadReported counts the calls from xDS load reports.
func LoadReported(h *statev1.Histogram) uint64 { return h.GetRequests() - Timed(h) }

// CountAbove counts the calls in buckets that lie entirely above a latency.
func CountAbove(counts []uint64, d time.Duration) uint64 {
	return Total(counts[min(len(counts), bucketOf(uint64(d.Microseconds()))+1):])
}

// Latency is a percentile of the calls whose latency was measured.
func Latency(h *statev1.Histogram, percentile float64) time.Duration {
	measured := &statev1.Histogram{Counts: slices.Clone(h.GetCounts())}
	clear(measured.Counts[:min(1, len(measured.Counts))])
	return time.Duration(Quantile(measured, percentile/100)) * time.Microsecond
}

// Quantile is the latency that the share q of the calls does not exceed, in microseconds. It is
// 0 without calls, and interpolates within a bucket.
func Quantile(h *statev1.Histogram, q float64) uint64 {
	total := Total(h.GetCounts())
	if total == 0 {
		return 0
	}
	rank := min(total, max(1, uint64(q*float64(total)+0.999999)))
	var below uint64
	for i, n := range h.GetCounts() {
		if below+n < rank {
			below += n
			continue
		}
		low := BucketLow(i)
		width := BucketLow(i+1) - low
		return low + uint64(float64(width-1)*float64(rank-below)/float64(n))
	}
	return BucketLow(len(h.GetCounts()))
}
