// Package singlehost tests one dona-host process on the embedded store: restarts,
// crashes, shutdown, endpoint leases, corrupt data and a full disk.
package singlehost

import (
	"context"
	"fmt"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// With 200 endpoints and 50 watchers, no watcher sees fewer than 90 % of the endpoints
// across kills, and no decision fails. Some endpoints die with the last kill, and are
// removed after the others have returned.
func TestRestart(t *testing.T) {
	systest.Long(t)
	const endpoints, dying, clients = 200, 15, 50
	h := systest.NewHost(t)
	h.Serve()
	ctx := t.Context()
	var conns []donav1.ControlPlaneClient
	for range 4 { // a host accepts 250 streams per connection
		conns = append(conns, donav1.NewControlPlaneClient(h.Dial()))
	}
	staying := workload.StartFleet(ctx, t, conns[0], "v1", endpoints-dying)
	short, die := context.WithCancel(ctx)
	defer die()
	leaving := workload.StartFleet(short, t, conns[0], "v2", dying)
	var watchers workload.Watchers
	for i := range clients {
		w := &workload.Watcher{MinEndpoints: endpoints * 9 / 10}
		watchers = append(watchers, w.Start(ctx, t, conns[1+i%3], fmt.Sprintf("c%02d", i)))
	}
	watchers.AwaitEndpoints(t, endpoints)
	var decisions workload.Decisions
	decisions.Start(ctx, t, workload.Client(t, h.GRPC).Service("web"), 2*time.Millisecond)

	restarts := min(killRounds(), 3)
	for round := range restarts {
		versions, want := watchers.Versions(), endpoints
		h.Kill()
		if round == restarts-1 {
			die()
			want -= dying
		}
		decisions.Await(t, 100)
		h.Serve()
		systest.Until(t, "the endpoints to register again", func() bool { return staying.Registered.Load()+leaving.Registered.Load() == int64(want) })
		workload.SetFlag(t, conns[0], &donav1.FlagRule{Service: "web", Flag: fmt.Sprint("after-", round)})
		watchers.AwaitNewer(t, versions)
		watchers.AwaitEndpoints(t, want)
	}
}

// The host dies again while its endpoints are returning from the first kill, when only
// some of them are stored. Watchers that have seen all of them still lose none.
func TestRestartTwice(t *testing.T) {
	systest.Long(t)
	const endpoints = 100
	h := systest.NewHost(t)
	h.Serve()
	ctx := t.Context()
	client, watches := donav1.NewControlPlaneClient(h.Dial()), donav1.NewControlPlaneClient(h.Dial())
	workload.StartFleet(ctx, t, client, "v1", endpoints)
	var watchers workload.Watchers
	for i := range 5 {
		w := &workload.Watcher{MinEndpoints: endpoints * 9 / 10}
		watchers = append(watchers, w.Start(ctx, t, watches, fmt.Sprint("c", i)))
	}
	// Registrations are best-effort writes, and these are too recent to be on disk.
	watchers.AwaitEndpoints(t, endpoints)
	h.Kill()
	h.Serve()
	// A durable write also persists the first endpoints that have returned.
	systest.Until(t, "some endpoints to return", func() bool { return len(workload.Status(ctx, client, "web").GetConfig().GetEndpoints()) >= 10 })
	workload.SetFlag(t, client, &donav1.FlagRule{Service: "web", Flag: "f"})
	h.Kill()
	t.Logf("killed again with %d of %d endpoints stored", len(ledger.Verify(t, h).Endpoints), endpoints)
	versions := watchers.Versions()
	h.Serve()
	watchers.AwaitNewer(t, versions)
	watchers.AwaitEndpoints(t, endpoints)
}

// A second host on the same data directory exits and names the lock.
func TestSecondHost(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	stderr, code := h.RunToExit()
	if code != systest.ExitRefused || !strings.Contains(stderr, filepath.Join(h.DataDir, "store.lock")) {
		t.Errorf("a second host exits with %d:\n%s", code, stderr)
	}
	if code := h.StopWith(syscall.SIGTERM); code != 0 {
		t.Errorf("SIGTERM ends the first with %d", code)
	}
	h.Serve()
	if code := h.StopWith(syscall.SIGINT); code != systest.ExitInterrupted {
		t.Errorf("SIGINT ends it with %d", code)
	}
}
