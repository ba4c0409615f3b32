package redis_test

import (
	"bytes"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
)

var largeValue = strings.Repeat("x", store.MaxValueLen)

func TestDefaultTimeoutGrowsWithTheCall(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	server := redistest.Start(t, redistest.Safe...)
	proxy := redistest.StartProxy(t, server.Addr)
	o := options(t, "redis://"+proxy.Addr, newCluster())
	o.CallTimeout, o.Probe = 0, time.Hour
	s := open(t, o)
	o.Dir, o.CallTimeout = dataDir(t), 500*time.Millisecond
	explicit := open(t, o)
	redistest.Await(t, "a first write", func() bool { return put(s, store.Hard, "k", "v") == nil })

	proxy.Slow(0, store.MaxValueLen) // the value takes a second in each direction
	must(t, put(s, store.Hard, "large", largeValue))
	value, err := get(s, "large")
	must(t, err)
	if value != largeValue {
		t.Errorf("read %d bytes", len(value))
	}
	if _, err := get(explicit, "large"); err == nil {
		t.Error("a read outlasted an explicit timeout")
	}
}

// The server handles one call at a time, so a large one also delays the checks of the server.
func TestLargeWriteOutlastsAnUnresponsiveServer(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	server := redistest.Start(t, redistest.Safe...)
	proxy := redistest.StartProxy(t, server.Addr)
	o := options(t, "redis://"+proxy.Addr, newCluster())
	o.CallTimeout = 0
	s := open(t, o)
	redistest.Await(t, "a first write", func() bool { return put(s, store.Hard, "k", "v") == nil })
	var once sync.Once
	proxy.Decide(func(request []byte) redistest.Cut {
		if bytes.Contains(request, []byte(largeValue[:100])) {
			once.Do(server.Stop)
		}
		return redistest.Pass
	})
	result := make(chan error, 1)
	go func() { result <- put(s, store.Hard, "large", largeValue) }()

	// Other callers fail while the large write is still waiting.
	redistest.Await(t, "the store rejects calls", func() bool { return state(s) != "ready" })
	if _, err := get(s, "k"); err == nil {
		t.Error("a stopped server has responded")
	}
	server.Continue()
	must(t, <-result)
}

func TestLargeWriteWaitsForASlowReplica(t *testing.T) {
	if testing.Short() {
		t.Skip("long test")
	}
	master := redistest.Start(t, redistest.Safe...)
	line := redistest.StartProxy(t, master.Addr)
	redistest.Start(t, append([]string{"replicaof", strings.Replace(line.Addr, ":", " ", 1)}, redistest.Safe...)...)
	o := options(t, url(master), newCluster())
	o.Replicas, o.CallTimeout = 1, 0
	s := open(t, o)
	redistest.Await(t, "a first write", func() bool { return put(s, store.Hard, "k", "v") == nil })
	line.Slow(0, store.MaxValueLen)
	must(t, put(s, store.Hard, "large", largeValue))
}
