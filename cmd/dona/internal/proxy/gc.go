package proxy

import (
	"context"
	"os"
	"runtime"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/gctune"
)

const (
	gcInterval   = 250 * time.Millisecond // the intended time between collections
	minGCPercent = 20
	maxGCPercent = 800
	largeHeap    = 32 << 20 // beyond this, the setting approaches Go's default

	// singleThreadInterval applies to dona run. There a collection takes several milliseconds from the
	// one thread that serves requests, and four a second would be a quarter of the cost of moderate gRPC traffic.
	singleThreadInterval = 2 * time.Second

	// heavyGarbage is the rate, in bytes per second, at which collections would take about a tenth
	// of the CPU time. Busy HTTP/2 connections exceed it.
	heavyGarbage = 40 << 20
)

// TuneGC sets the garbage collector's target until ctx ends, unless the environment does. The allowance
// follows the rate at which requests leave garbage: little for HTTP/1.1, much for HTTP/2.
// bufferBytes is that of Config.
func TuneGC(ctx context.Context, bufferBytes int64) {
	if os.Getenv("GOGC") != "" || os.Getenv("GOMEMLIMIT") != "" {
		return
	}
	var buffers float64 // the limit of buffered uploads, for which the heap must not double
	if limit := float64(bufferBytes); limit > 0 {
		buffers = max(minBufferTotal, 4*limit)
	}
	interval := gcInterval
	if runtime.GOMAXPROCS(0) == 1 {
		interval = singleThreadInterval
	}
	gctune.Start(ctx, func(live, garbageRate float64) int {
		allowance := min(garbageRate*interval.Seconds(), largeHeap)
		if garbageRate > heavyGarbage {
			allowance = largeHeap
		}
		allowance = max(allowance, live-largeHeap-buffers)
		return int(min(max(100*allowance/live, minGCPercent), maxGCPercent))
	})
}
