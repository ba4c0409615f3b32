package redis_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
)

func TestOnlyRaiseFormatChangesTheFormat(t *testing.T) {
	server := redistest.Start(t, redistest.Safe...)
	o := options(t, url(server), newCluster())
	o.Probe, o.CallTimeout = 20*time.Millisecond, time.Minute
	meta := "{dona:" + o.Target.Cluster + "}:meta"
	s := open(t, o)
	want := func(when string, format uint32) {
		t.Helper()
		if got := server.Do("HGET", meta, "format"); got != fmt.Sprint(format) {
			t.Fatalf("%s: the server has format %v, want %d", when, got, format)
		}
		redistest.Await(t, "the store to report the format", func() bool { return s.Info().Format == format })
	}
	loseAndAdopt := func() {
		must(t, put(s, store.Hard, "k", "v"))
		server.Do("FLUSHALL")
		redistest.Await(t, "the loss to be detected", func() bool { return isForeign(s) })
		must(t, s.Adopt(t.Context(), "operator", "lost"))
	}
	want("new", store.Format)

	server.Do("HSET", meta, "format", 1)
	want("earlier", 1)
	another := o
	another.Dir = dataDir(t)
	must(t, put(open(t, another), store.Hard, "k", "v"))
	want("after another host has started", 1)
	loseAndAdopt()
	want("after an adoption", 1)

	must(t, s.RaiseFormat(t.Context()))
	want("raised", store.Format)
	loseAndAdopt()
	want("after a later adoption", store.Format)
}
