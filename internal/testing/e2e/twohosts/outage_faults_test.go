//go:build faults

package twohosts

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Each host and Redis are killed and paused in turn. No decision fails, no version
// decreases or has two contents, and a change at one host reaches the watchers of the
// other.
func TestFaultsUnderTwoHosts(t *testing.T) {
	systest.Long(t)
	p := newPair(t)
	p.start()
	c, server := startCallers(p), p.master()

	// The changes share one time limit, which they would exhaust if each had to wait for
	// the other host's re-list.
	changes := 0
	systest.Until(t, "50 changes to reach both hosts", func() bool {
		c.checkChange(changes % 2)
		changes++
		return changes == 50
	})
	server.Kill()
	c.decisions.Await(t, 300)
	server.Restart()
	c.checkLive(0)
	c.awaitEndpoints()

	server.Stop()
	c.decisions.Await(t, 600)
	server.Continue()
	c.checkLive(1)
	c.awaitEndpoints()

	for i, h := range p.hosts {
		h.Signal(syscall.SIGSTOP)
		c.checkLive(1-i, i)
		_ = backoff.Sleep(t.Context(), 3*time.Second) // two leases, during which its endpoints are silent
		c.checkLive(1-i, i)
		h.Signal(syscall.SIGCONT)
		c.checkLive(i)
		c.awaitEndpoints()
	}

	// The kills come last, because they leave every endpoint on one host. A long stall of that
	// host would then expire all of them.
	for i, h := range p.hosts {
		h.Kill()
		c.checkLive(1-i, i)
		c.awaitMove(i)
		c.awaitEndpoints(i)
		h.Serve()
		c.checkLive(i)
		c.awaitEndpoints()
	}
	c.checkStore(0)
	c.verifyChanges()
}

// The link to Redis has high latency, low bandwidth, or both. No decision fails, no
// version decreases, and changes are accepted afterwards.
func TestSlowRedis(t *testing.T) {
	systest.Long(t)
	server := redistest.Start(t, redistest.Safe...)
	proxies := [2]*redistest.Proxy{redistest.StartProxy(t, server.Addr), redistest.StartProxy(t, server.Addr)}
	p := newPairOn(t, server, proxies[0].Addr, proxies[1].Addr)
	p.start()
	c := startCallers(p)
	for _, tt := range []struct {
		name    string
		latency time.Duration
		rate    int
	}{{"200 ms of latency", 200 * time.Millisecond, 0}, {"10 KiB/s", 0, 10 << 10}, {"both", 200 * time.Millisecond, 10 << 10}} {
		c.checkLive(0)
		for _, proxy := range proxies {
			proxy.Slow(tt.latency, tt.rate)
		}
		time.Sleep(5 * time.Second) // the length of the fault
		c.decisions.Await(t, 200)
		for _, proxy := range proxies {
			proxy.Slow(0, 0)
		}
		systest.Until(t, "both hosts to use their Redis after "+tt.name, func() bool { return p.status(0).StoreState == "ready" && p.status(1).StoreState == "ready" })
		c.checkLive(1)
		c.awaitEndpoints()
	}
	c.checkStore(0)
	c.verifyChanges()
}

// Redis's disk is full for longer than a lease. Streams and decisions continue,
// changes are rejected, and the hosts recover once there is space.
func TestRedisDiskFull(t *testing.T) {
	systest.Long(t)
	dir := t.TempDir()
	disk := systest.Mount(t, dir, "16m")
	server := redistest.Start(t, "appendonly", "yes", "appendfsync", "everysec", "auto-aof-rewrite-percentage", "0", "dir", dir)
	p := newPairOn(t, server, server.Addr, server.Addr)
	p.start()
	p.awaitDurability(0, "not durable: appendfsync is everysec")
	c := startCallers(p)
	c.checkLive(0)
	disk.Fill()
	client := p.client(0)
	systest.Until(t, "changes to be rejected", func() bool { return status.Code(c.change(client)) == codes.Unavailable })
	time.Sleep(6 * systest.Heartbeat) // two leases
	c.decisions.Await(t, 400)
	c.checkNewWatcher(client, 2*endpointsPerHost)
	disk.Free()
	c.checkLive(1)
	c.awaitEndpoints()
	c.checkStore(0)
	c.verifyChanges()
}

// After FLUSHALL, a restart without the append-only file, or one with an older copy,
// both hosts report a foreign store and serve nothing empty or older. Only adoption at
// either host resumes both.
func TestRedisLosesItsData(t *testing.T) {
	systest.Long(t)
	p := newPair(t)
	p.start()
	c, server := startCallers(p), p.master()
	admins := [2]donav1.HostAdminClient{p.admin(0), p.admin(1)}
	state := func(i int) string { return p.status(i).StoreState }
	log, old := filepath.Join(server.Dir, "appendonlydir"), filepath.Join(t.TempDir(), "old")
	for round, loss := range []struct {
		found string // in the store state
		lose  func()
	}{
		{"it is empty", func() { server.Do("FLUSHALL") }},
		{"it is empty", func() {
			server.Kill()
			systest.Must(t, os.RemoveAll(log))
			server.Restart()
		}},
		{"it was rewound", func() {
			server.Kill()
			systest.Must(t, os.RemoveAll(log))
			systest.Must(t, os.CopyFS(log, os.DirFS(old)))
			server.Restart()
		}},
	} {
		foreign := func() bool {
			for i := range admins {
				if s := state(i); !strings.HasPrefix(s, "foreign: ") || !strings.Contains(s, loss.found) {
					return false
				}
			}
			return true
		}
		at := round % 2
		c.checkLive(at)
		server.Stop() // for a consistent copy
		systest.Must(t, os.RemoveAll(old))
		systest.Must(t, os.CopyFS(old, os.DirFS(log)))
		server.Continue()
		c.checkLive(at)
		c.watchers.AwaitQuiet(t, 3*time.Second)
		versions := c.watchers.Versions()
		loss.lose()
		systest.Until(t, "both hosts to notice", foreign)
		c.decisions.Await(t, 400)
		c.wantUnchanged(versions)
		if !foreign() {
			t.Errorf("the hosts resumed without adoption: %s; %s", state(0), state(1))
		}
		ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
		h, err := admins[at].AdoptStore(ctx, &donav1.AdoptStoreRequest{Reason: fmt.Sprint("round ", round)})
		if err == nil {
			_, err = admins[at].ReleaseStore(ctx, &donav1.ReleaseStoreRequest{})
		}
		cancel()
		if err != nil || h.StoreState != "ready" {
			t.Fatalf("adopting: %v, %v", h, err)
		}
		systest.Until(t, "the other host to be ready", func() bool { return state(1-at) == "ready" })
		c.checkLive(1 - at)
		c.awaitEndpoints()
	}
	c.stop()
	p.verify()
}

// One host is paused inside a rollout step while the other takes that step and the
// next. Its transaction fails when it resumes, so each step is audited once, the chain
// does not fork and no version decreases.
func TestStopInTheMiddleOfAStep(t *testing.T) {
	systest.Long(t)
	for _, point := range []string{"rollout.before-step", "rollout.inside-step"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			p := newPair(t)
			p.hosts[0].CrashAt(point + ":1:stop")
			p.start()
			s := startPausedRollout(t, p)
			s.resume(s.rollout())
			s.stop()
			p.verify()
		})
	}
}

// pausedRollout is a rollout on a pair whose first host has stopped at a crash point.
type pausedRollout struct {
	*pair
	other donav1.ControlPlaneClient // of the second host
	stop  func()                    // ends the clients
}

var pausedSteps = []uint32{10, 20, 30, 40, 50, 100}

// startPausedRollout starts a rollout and waits until the first host has stopped in it.
func startPausedRollout(t *testing.T, p *pair) *pausedRollout {
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var reports sync.WaitGroup
	s := &pausedRollout{pair: p, other: p.client(1), stop: func() { cancel(); reports.Wait() }}
	t.Cleanup(s.stop)
	check, first := sameContent(), p.client(0)
	workload.StartFleet(ctx, t, s.other, "v1", 3)
	workload.StartFleet(ctx, t, s.other, "v2", 3)
	for i := range p.hosts {
		w := &workload.Watcher{Check: check}
		workload.Watchers{w.Start(ctx, t, p.client(i), fmt.Sprint("c", i))}.AwaitEndpoints(t, 6)
	}
	reports.Go(func() { reportCanary(ctx, s.other) })
	halted := func() bool { return processState(p.hosts[0].PID()) == 'T' }
	systest.Until(t, "the host to stop in a step", func() bool {
		if halted() {
			return true
		}
		// The host that accepts the call immediately takes the first step.
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second)
		defer cancel()
		_, _ = first.StartRollout(ctx, &donav1.StartRolloutRequest{
			Service: "web", CanaryVariant: "v2", StableVariant: "v1", Steps: pausedSteps, StepSeconds: 1,
			MaxErrorPercent: 50, MinRequests: 1,
		})
		return halted()
	})
	return s
}

func (s *pausedRollout) rollout() (r *donav1.RolloutStatus) {
	s.t.Helper()
	systest.Until(s.t, "the rollout's state", func() bool {
		ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Second)
		defer cancel()
		reply, err := s.other.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		r = reply.GetRollout()
		return err == nil
	})
	return r
}

// resume waits until the other host is two steps further, lets the first host
// continue, and waits for the promotion.
func (s *pausedRollout) resume(step *donav1.RolloutStatus) {
	s.t.Helper()
	systest.Until(s.t, "the other host to take two steps", func() bool {
		now := s.rollout()
		return now.Id != step.Id || now.State > donav1.RolloutStatus_STATE_PAUSED || now.StepIndex >= step.StepIndex+2
	})
	s.hosts[0].Signal(syscall.SIGCONT)
	s.t.Logf("stopped at %s of step %d, continued at step %d", step.State, step.StepIndex, s.rollout().StepIndex)
	systest.Until(s.t, "the rollout to be promoted", func() bool { return s.rollout().State == donav1.RolloutStatus_STATE_PROMOTED })
}

// processState returns the kernel's state letter, which is T for a stopped process.
func processState(pid int) byte {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", pid))
	if err != nil {
		return 0
	}
	_, rest, _ := strings.Cut(string(stat), ") ")
	return rest[0]
}

// Both hosts and Redis are killed in turn under load. Nothing acknowledged is lost or
// duplicated, and no rollout step is taken twice.
func TestRestartStorm(t *testing.T) {
	systest.Long(t)
	rounds := 20
	if systest.Repeat {
		rounds = 60
	}
	p := newPair(t)
	p.start()
	tr := workload.StartTraffic(t, p.hosts[0], workload.Load{Endpoints: 4, Flags: 1, Watchers: 3})
	tr.Watchers.AwaitEndpoints(t, 8)
	rng := rand.New(rand.NewPCG(7, 11))
	for round := range rounds {
		_ = backoff.Sleep(t.Context(), time.Duration(200+rng.IntN(1500))*time.Millisecond)
		switch what := round % 3; what {
		case 2:
			p.master().Kill()
			p.master().Restart()
		default:
			p.hosts[what].Kill()
			p.hosts[what].Serve()
		}
	}
	tr.AwaitRollouts(2)
	tr.Watchers.AwaitEndpoints(t, 8)
	tr.Stop()
	tr.Verify(p.verify())
}
