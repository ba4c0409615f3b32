//go:build linux && faults

package plugins_test

import (
	"fmt"
	"os"
	"syscall"
	"testing"
	"time"
)

// startCrashLoops starts a host with the default backoff and restart budget, a healthy
// plugin and twenty that exit as soon as they start. It returns the host's resource
// usage from before the first crash.
func startCrashLoops(t testing.TB) (host *hostProc, before hostReply) {
	c := cast{"sdk": "sdk"}
	for i := range 20 {
		c[fmt.Sprint("loop", i)] = []string{"crash", "crash-later", "exit", "words"}[i%4]
	}
	host = startHostProcess(t, ownProgram(t), hostSetup{Cast: c, Product: true})
	host.must("await sdk")
	before = host.must("settle")
	for i := range 20 {
		host.must(fmt.Sprint("ensure loop", i))
	}
	return host, before
}

// BenchmarkCrashLoops reports the host's CPU use during a minute of crash loops.
func BenchmarkCrashLoops(b *testing.B) {
	host, before := startCrashLoops(b)
	for b.Loop() {
		for range 30 {
			host.must("span 2s")
		}
	}
	b.ReportMetric(100*float64(host.must("stats").CPU-before.CPU)/float64(b.Elapsed()), "%cpu")
}

// Crash loops stay within the restart budget, leak nothing and do not affect a healthy
// plugin. The test runs for a minute, or five with REPEAT set.
func TestTwentyCrashLoops(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	beside(t)
	span := time.Minute
	if os.Getenv("REPEAT") != "" {
		span = 5 * time.Minute
	}
	began, step := time.Now(), steps(t)
	host, before := startCrashLoops(t)
	host.must("keep-slowly sdk")
	var worst hostReply
	end := time.Now().Add(span)
	for time.Now().Before(end) {
		host.must("span 2s")
		now := host.must("stats")
		worst.Descriptors = max(worst.Descriptors, now.Descriptors)
		worst.Goroutines = max(worst.Goroutines, now.Goroutines)
		worst.Zombies = max(worst.Zombies, now.Zombies)
		worst.Sockets = max(worst.Sockets, now.Sockets)
		worst.Processes = max(worst.Processes, now.Processes)
	}
	after := host.must("stats")
	during := host.must("counts")
	starts := 0
	for i := range 20 {
		s := host.must(fmt.Sprint("status loop", i))
		starts += int(s.Starts)
		if s.State == "" || s.State == "stopped" || s.Starts == 0 {
			t.Errorf("loop%d is %q after %d starts: %s", i, s.State, s.Starts, s.Reason)
		}
	}
	// Each plugin's first start is free; restarts share a budget of ten a minute.
	took := time.Since(began)
	if most := 20 + 10*int(took/time.Minute+1); starts > most {
		t.Errorf("%d starts in %v, want at most %d", starts, took, most)
	}
	t.Logf("before: %d descriptors, %d goroutines, %d sockets, %d processes", before.Descriptors, before.Goroutines, before.Sockets, before.Processes)
	t.Logf("at most: %d descriptors, %d goroutines, %d sockets, %d processes, %d zombies", worst.Descriptors, worst.Goroutines, worst.Sockets, worst.Processes, worst.Zombies)
	t.Logf("after: %d descriptors, %d goroutines, %d sockets, %d processes, %+d KiB", after.Descriptors, after.Goroutines, after.Sockets, after.Processes, after.RSS-before.RSS)
	// Processes come and go; what is there at the end is what was there before and
	// at most one process per plugin that is just up.
	const up = 20
	if after.Goroutines > before.Goroutines+30*up || after.Descriptors > before.Descriptors+12*up || worst.Zombies > up {
		t.Errorf("grown: %+v, before %+v", after, before)
	}
	if during.Failed > 0 {
		t.Errorf("%d calls of the well-behaved plugin failed: %s", during.Failed, during.Error)
	}
	if most := tolerable(step()); during.P99 > most {
		t.Errorf("p99 of the well-behaved plugin is %v: allowed are %v", during.P99, most)
	}
	if err := host.Process.Signal(syscall.SIGTERM); err != nil {
		t.Fatal(err)
	}
	host.terminated()
	host.nothingLeft()
}
