// Package gctune adjusts the garbage collector's target while a server runs. By default Go lets
// memory grow to twice the live heap and stacks, which in dona-host and dona proxy are mostly
// the state of idle connections.
package gctune

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"
)

// A Policy returns the GOGC value for so many bytes of live heap and stacks, and of garbage per second.
type Policy func(live, garbageRate float64) int

// Start applies a policy after each collection, until ctx ends.
func Start(ctx context.Context, policy Policy) { (&tuner{ctx: ctx, policy: policy}).adjust() }

// smallHeap is collected so often that adjusting once a second is enough.
const smallHeap = 32 << 20

type tuner struct {
	ctx     context.Context
	policy  Policy
	at      time.Time
	garbage float64 // bytes since the process started
	rate    float64
}

func (t *tuner) adjust() {
	if t.ctx.Err() != nil {
		return
	}
	// The object is unreachable, so the next collection runs the cleanup.
	defer runtime.AddCleanup(new(*byte), (*tuner).adjust, t)
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	metrics.Read(samples)
	value := func(i int) float64 { return float64(samples[i].Value.Uint64()) }
	live, garbage := value(0)+value(1), value(2)-value(0)
	if elapsed := time.Since(t.at); elapsed >= time.Second { // a burst of new connections is not a trend
		t.rate = (garbage - t.garbage) / elapsed.Seconds()
		t.at, t.garbage = time.Now(), garbage
	} else if live < smallHeap {
		return
	}
	debug.SetGCPercent(t.policy(max(live, 1), t.rate))
}
