package proxy

import (
	"context"
	"runtime"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
)

const (
	gcPercent   = 400
	memoryFloor = 64 << 20 // the lowest soft memory limit
	memoryStep  = 2 << 20  // changing the limit stops the world, so ignore smaller changes
)

// TuneGC manages the process's soft memory limit until ctx ends. By default Go
// collects a small heap very often and doubles a large one, which in a proxy is mostly
// connection buffers. With TuneGC the process uses up to memoryFloor freely, and
// beyond that the limit follows the live heap.
func TuneGC(ctx context.Context) {
	debug.SetGCPercent(gcPercent)
	adjustMemoryLimit(ctx, 0)
}

func adjustMemoryLimit(ctx context.Context, current int64) {
	if ctx.Err() != nil {
		return
	}
	samples := []runtimemetrics.Sample{
		{Name: "/gc/heap/live:bytes"},
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/memory/classes/heap/objects:bytes"},
	}
	runtimemetrics.Read(samples)
	value := func(i int) int64 { return int64(samples[i].Value.Uint64()) }
	live := value(0)
	overhead := value(1) - value(2) - value(3) - value(4) // stacks, metadata and fragmentation
	garbage := max(live/4, live-memoryFloor/2)            // approaches Go's default for large heaps
	if limit := max(overhead+live+garbage, memoryFloor); max(limit-current, current-limit) >= memoryStep {
		debug.SetMemoryLimit(limit)
		current = limit
	}
	// The object is unreachable, so the next collection runs the cleanup.
	runtime.AddCleanup(new(*byte), func(limit int64) { adjustMemoryLimit(ctx, limit) }, current)
}
