// Package memusage measures the memory that the process needs. Package host passes it
// to the API, which sheds load near the limit.
package memusage

import (
	"math"
	"runtime/debug"
	"runtime/metrics"
)

// inUse lists the memory that the Go runtime cannot release: the live heap as of the last
// collection, stacks and runtime metadata. Garbage is excluded, so that a heap which is
// merely allowed to grow to the limit is not mistaken for one that needs to.
var inUse = []string{
	"/gc/heap/live:bytes", "/memory/classes/heap/stacks:bytes", "/memory/classes/os-stacks:bytes", "/memory/classes/other:bytes",
	"/memory/classes/metadata/mcache/inuse:bytes", "/memory/classes/metadata/mspan/inuse:bytes", "/memory/classes/metadata/other:bytes",
	"/memory/classes/profiling/buckets:bytes",
}

// Read returns the bytes in use and the Go memory limit. Both are 0 if there is no limit.
func Read() (used, limit uint64) {
	setting := debug.SetMemoryLimit(-1)
	if setting == math.MaxInt64 {
		return 0, 0
	}
	samples := make([]metrics.Sample, len(inUse))
	for i, name := range inUse {
		samples[i].Name = name
	}
	metrics.Read(samples)
	for _, s := range samples {
		if s.Value.Kind() == metrics.KindUint64 {
			used += s.Value.Uint64()
		}
	}
	return used, uint64(setting)
}
