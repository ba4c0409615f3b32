package proxy

import (
	"context"
	"runtime"
	"runtime/debug"
	runtimemetrics "runtime/metrics"
	"time"
)

const (
	gcInterval   = 250 * time.Millisecond // the intended time between collections
	minGCPercent = 20
	maxGCPercent = 400
	largeHeap    = 32 << 20 // beyond this, the setting approaches Go's default
)

// TuneGC sets the garbage collector's target until ctx ends. By default Go doubles the
// heap and stacks, which in a proxy are mostly connection state. With TuneGC the allowance
// follows the rate at which requests leave garbage: little for HTTP/1.1, much for HTTP/2.
func TuneGC(ctx context.Context) { (&gcTuner{ctx: ctx}).adjust() }

type gcTuner struct {
	ctx     context.Context
	at      time.Time
	garbage float64 // bytes since the process started
	percent int
}

func (t *gcTuner) adjust() {
	if t.ctx.Err() != nil {
		return
	}
	samples := []runtimemetrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	runtimemetrics.Read(samples)
	value := func(i int) float64 { return float64(samples[i].Value.Uint64()) }
	live, garbage := value(0)+value(1), value(2)-value(0)
	allowance := min((garbage-t.garbage)*gcInterval.Seconds()/max(time.Since(t.at).Seconds(), 0.001), largeHeap)
	t.at, t.garbage = time.Now(), garbage
	percent := int(min(max(100*max(allowance, live-largeHeap)/(live+1), minGCPercent), maxGCPercent))
	if change := percent - t.percent; max(change, -change) > t.percent/4 { // a change stops the world
		debug.SetGCPercent(percent)
		t.percent = percent
	}
	// The object is unreachable, so the next collection runs the cleanup.
	runtime.AddCleanup(new(*byte), (*gcTuner).adjust, t)
}
