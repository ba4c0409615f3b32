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
func (s *Server) TuneGC(ctx context.Context) {
	t := &gcTuner{ctx: ctx}
	if limit := float64(s.buffers.limit); limit > 0 {
		t.buffers = max(minBufferTotal, 4*limit)
	}
	t.adjust()
}

type gcTuner struct {
	ctx         context.Context
	buffers     float64 // the limit of buffered uploads, for which the heap must not double
	at          time.Time
	garbage     float64 // bytes since the process started
	perInterval float64 // recent garbage in one gcInterval
}

func (t *gcTuner) adjust() {
	if t.ctx.Err() != nil {
		return
	}
	// The object is unreachable, so the next collection runs the cleanup.
	defer runtime.AddCleanup(new(*byte), (*gcTuner).adjust, t)
	samples := []runtimemetrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/gc/scan/stack:bytes"}, {Name: "/gc/heap/allocs:bytes"}}
	runtimemetrics.Read(samples)
	value := func(i int) float64 { return float64(samples[i].Value.Uint64()) }
	live, garbage := value(0)+value(1), value(2)-value(0)
	if elapsed := time.Since(t.at); elapsed >= time.Second { // a burst of new connections is not a trend
		t.perInterval = (garbage - t.garbage) * gcInterval.Seconds() / elapsed.Seconds()
		t.at, t.garbage = time.Now(), garbage
	} else if live < largeHeap {
		return
	}
	allowance := max(min(t.perInterval, largeHeap), live-largeHeap-t.buffers)
	debug.SetGCPercent(int(min(max(100*allowance/(live+1), minGCPercent), maxGCPercent)))
}
