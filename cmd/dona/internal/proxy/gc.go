package proxy

import (
	"context"
	"runtime"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
)

const (
	gcHeadroom   = 8 << 20 // bytes of garbage between collections
	minGCPercent = 25
	maxGCPercent = 100
)

// TuneGC adjusts the process's GOGC after every collection until ctx ends. Most of a
// busy proxy's heap is connection buffers, and the default would double it.
func TuneGC(ctx context.Context) {
	if ctx.Err() != nil {
		return
	}
	samples := []runtimemetrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}}
	runtimemetrics.Read(samples)
	live := max(samples[0].Value.Uint64()+samples[1].Value.Uint64(), 1)
	debug.SetGCPercent(int(min(max(100*gcHeadroom/live, minGCPercent), maxGCPercent)))
	runtime.AddCleanup(new(*byte), TuneGC, ctx) // unreachable, so the next collection runs it
}
