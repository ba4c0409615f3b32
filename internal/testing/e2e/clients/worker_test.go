package clients

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// While the host is down, a worker's snapshot expires, becomes stale and ends, in that
// order and not early. The worker serves again when the host has restarted.
func TestWorkerWithoutItsHost(t *testing.T) {
	systest.Long(t)
	const (
		validity = 4 * time.Second
		stale    = 8 * time.Second
		margin   = 2 * time.Second
	)
	h := systest.NewHost(t)
	h.Serve()
	pools := controlplanev1.NewPoolAdminClient(h.Dial())
	workload.PublishPool(t, pools, `
cluster: {id: east}
upstreams:
  - {name: dc, protocol: http, check: {basic: false}, source: {type: static, proxies: [192.0.2.1:3128]}}
routings:
  - {name: all, upstreams: [{name: dc}]}
allocation: {snapshotValidity: 4s, maxStaleAge: 8s}
`)
	var mu sync.Mutex
	var states []worker.State
	since := map[worker.State]time.Time{}
	w, err := worker.New(worker.Config{Target: h.GRPC, ClusterID: "east", WorkerID: "w1", InstanceID: "i1", SafetyMargin: margin, OnState: func(s worker.State) {
		mu.Lock()
		defer mu.Unlock()
		states = append(states, s)
		since[s] = time.Now()
	}})
	systest.Must(t, err)
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- w.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-ended; err != nil {
			t.Error(err)
		}
	}()
	systest.Until(t, "the worker to serve", func() bool { return w.State() == worker.Serving })
	r := w.View().Route(&worker.Request{})
	if r == nil || r.Name != "all" {
		t.Fatalf("the routing is %v", r)
	}
	first := w.View().Version()
	systest.Until(t, "the next snapshots", func() bool { return w.View().Version() > first+1 })

	h.Kill()
	held := w.View().Version()
	// await also returns a moment before the state began, so that a busy machine can
	// only lengthen the durations measured from it.
	await := func(state worker.State) (before time.Time) {
		t.Helper()
		systest.Until(t, fmt.Sprint("the state ", state), func() bool {
			now := time.Now()
			if w.State() >= state {
				return true
			}
			before = now
			return false
		})
		return before
	}
	beforeExpired := await(worker.Expired)
	if _, err := w.Pick(r, 0, nil); !errors.Is(err, worker.ErrNoView) {
		t.Errorf("picked from an expired snapshot: %v", err)
	}
	beforeStale := await(worker.Stale)
	await(worker.Ended)
	h.Serve()
	systest.Until(t, "the worker to serve again", func() bool { return w.State() == worker.Serving })
	if v := w.View().Version(); v <= held {
		t.Errorf("version %d after %d", v, held)
	}
	systest.Until(t, "the callback", func() bool { // it runs after the state changes
		mu.Lock()
		defer mu.Unlock()
		return states[len(states)-1] == worker.Serving
	})
	mu.Lock()
	defer mu.Unlock()
	// On a busy machine, a snapshot may also have expired before the kill.
	want := []worker.State{worker.Serving, worker.Expired, worker.Stale, worker.Ended, worker.Serving}
	if !slices.Equal(states[max(0, len(states)-len(want)):], want) {
		t.Errorf("states %v, want %v", states, want)
	}
	if took := since[worker.Stale].Sub(beforeExpired); took < stale-validity {
		t.Errorf("stale %v after it expired", took)
	}
	if took := since[worker.Ended].Sub(beforeStale); took < margin {
		t.Errorf("ended %v after it was stale", took)
	}
}
