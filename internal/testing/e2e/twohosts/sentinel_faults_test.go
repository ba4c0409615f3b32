//go:build faults

package twohosts

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// downAfter is for tests that expect one failover per fault. With one second, a Sentinel
// sometimes marks the new master down too, and fails over again.
const downAfter = 2 * time.Second

// newSentinelPair prepares a pair on a master with two replicas, both of which must
// confirm a durable write.
func newSentinelPair(t *testing.T) (*pair, *redistest.Group) {
	t.Helper()
	g := redistest.StartGroup(t, 2, downAfter, redistest.Safe...)
	return newPairWith(t, func() *redistest.Server { return g.Master(t) }, [2]string{g.URL(), g.URL()}, "--redis-replicas", "2"), g
}

// newNetworkPair is like newSentinelPair with links that can be cut. The network calls
// the hosts near and far.
func newNetworkPair(t *testing.T, confirmations string) (*pair, *redistest.Network) {
	t.Helper()
	n := redistest.StartNetwork(t, 2, downAfter, redistest.Safe...)
	return newPairWith(t, func() *redistest.Server { return n.Master(t) }, [2]string{n.Join("near"), n.Join("far")}, "--redis-replicas", confirmations), n
}

// wantRejected checks that a change fails at a host, or has an unknown outcome.
func (c *callers) wantRejected(at int, what string) {
	c.t.Helper()
	err := c.change(c.client(at))
	if code := status.Code(err); code != codes.Unavailable && code != codes.DeadlineExceeded {
		c.t.Errorf("a change %s: %v, want it to be rejected", what, err)
	}
}

// rejectsDurable starts the store state while too few replicas are connected.
const rejectsDurable = "durable writes are rejected: they require "

// The master is killed, paused and moved twice, a replica goes down, the replica count
// is lowered, and some or all Sentinels stop. No decision fails, no version decreases,
// no acknowledged change is lost, and changes are rejected while they could be lost.
func TestFailovers(t *testing.T) {
	systest.Long(t)
	p, g := newSentinelPair(t)
	p.start()
	p.awaitDurability(0, "durable")
	c := startCallers(p)
	c.checkLive(0)
	lacksReplica := func(i int) bool { return strings.HasPrefix(p.status(i).StoreState, rejectsDurable) }
	recovered := func() {
		t.Helper()
		g.AwaitWhole(t)
		c.checkLive(1)
		c.awaitEndpoints()
	}
	rounds := 1
	if systest.Repeat {
		rounds = 30
	}
	for range rounds {
		old := g.Master(t)
		old.Kill()
		systest.Until(t, "another master", func() bool { return g.Master(t) != old })
		systest.Until(t, "both hosts to use the new master", func() bool { return lacksReplica(0) && lacksReplica(1) })
		c.wantRejected(0, "with one replica of two")
		c.decisions.Await(t, 200)
		old.Restart()
		recovered()
	}

	// Writes that reach the old master after it resumes must not be acknowledged.
	old := g.Master(t)
	old.Stop()
	stopped := time.Now()
	systest.Until(t, "another master", func() bool { return g.Master(t) != old })
	systest.Until(t, "both hosts to use the new master", func() bool { return lacksReplica(0) && lacksReplica(1) })
	c.wantRejected(1, "while the old master is paused")
	time.Sleep(8*time.Second - time.Since(stopped)) // the length of the fault
	old.Continue()
	recovered()

	for range 2 { // manual failovers
		old := g.Master(t)
		systest.Until(t, "a failover to begin", func() bool {
			conn := g.Sentinels[0].Client()
			defer func() { _ = conn.Close() }()
			return conn.Do(t.Context(), "SENTINEL", "FAILOVER", g.Name).Err() == nil
		})
		systest.Until(t, "another master", func() bool { return g.Master(t) != old })
		c.decisions.Await(t, 50)
	}
	recovered()

	// While a replica is down, the operator lowers the replica count, and later restores it.
	var replica *redistest.Server
	for _, s := range g.Servers {
		if s != g.Master(t) {
			replica = s
		}
	}
	replica.Kill()
	systest.Until(t, "both hosts to miss the replica", func() bool { return lacksReplica(0) && lacksReplica(1) })
	c.wantRejected(0, "without a replica")
	c.decisions.Await(t, 200)
	c.awaitEndpoints()
	setReplicaCount := func(n int) {
		for _, h := range p.hosts {
			h.Kill()
			h.Flags[slices.Index(h.Flags, "--redis-replicas")+1] = fmt.Sprint(n)
			h.Serve()
			c.awaitEndpoints()
		}
	}
	setReplicaCount(1)
	p.awaitDurability(0, "not durable: writes wait for 1 of 2 replicas")
	c.checkLive(0)
	g.Return(t, replica)
	g.AwaitWhole(t)
	setReplicaCount(2)
	recovered()

	// Without Sentinels, the hosts keep using the current master.
	kept := g.Master(t)
	g.Sentinels[0].Kill()
	g.Sentinels[1].Kill() // the majority
	c.checkLive(0)
	g.Sentinels[2].Kill()
	c.checkLive(1)
	for _, s := range g.Sentinels {
		s.Restart()
	}
	recovered()
	if now := g.Master(t); now != kept {
		t.Error("another master was made without a majority of Sentinels")
	}
	c.checkStore(1)
	c.verifyChanges()
	if got, want := p.replicaCountChanges(), []string{"2 to 1", "1 to 2"}; !slices.Equal(got, want) {
		t.Errorf("the audited replica counts are %q, want %q", got, want)
	}
}

// replicaCountChanges returns the audited changes of the replica count.
func (p *pair) replicaCountChanges() (changes []string) {
	p.view(func(tx store.ReadTx) {
		lines, err := tx.ReadLog("audit/"+audit.HostChain, 1, 0)
		systest.Must(p.t, err)
		for _, line := range lines {
			var e struct {
				Kind   string
				Detail struct{ From, To string }
			}
			systest.Must(p.t, json.Unmarshal(line.Payload, &e))
			if e.Kind == "store.replicas" {
				changes = append(changes, e.Detail.From+" to "+e.Detail.To)
			}
		}
	})
	return changes
}

// The master and one host are partitioned from the rest, with or without a replica.
// That host acknowledges no change, publishes nothing that the other lacks and keeps
// serving its snapshots. It follows the new master after the partition heals.
func TestHostsApart(t *testing.T) {
	systest.Long(t)
	for replicas, name := range []string{"master alone", "master and replica"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			p, n := newNetworkPair(t, "2")
			p.start()
			c := startCallers(p)
			rounds := 1
			if systest.Repeat {
				rounds = 30
			}
			for range rounds {
				partitionOnce(t, n, p, c, replicas)
			}
			c.awaitPromotion()
			c.checkStore(0)
			c.verifyChanges()
		})
	}
}

func partitionOnce(t *testing.T, n *redistest.Network, p *pair, c *callers, replicas int) {
	t.Helper()
	c.checkLive(0)
	// Flags change continuously at the near host.
	ctx, cancel := context.WithCancel(t.Context())
	near := p.client(0)
	var cut, ackedBefore atomic.Bool
	var all sync.WaitGroup
	defer func() { cancel(); all.Wait() }()
	all.Go(func() {
		for ctx.Err() == nil {
			afterCut := cut.Load()
			if err := c.change(near); err == nil && afterCut {
				t.Error("a host that is cut off acknowledged a change")
			} else if err == nil {
				ackedBefore.Store(true)
			}
			_ = backoff.Sleep(ctx, 20*time.Millisecond)
		}
	})
	// A rollout takes a step each second. A step known only to the near host would give a
	// version two contents.
	c.startRollout(near)
	_ = backoff.Sleep(ctx, 300*time.Millisecond)
	systest.Until(t, "a change before the cut", ackedBefore.Load)
	old := n.Master(t)
	// The Sentinel on the near side keeps naming the old master.
	side := []string{"near", old.Name(), n.Sentinels[0].Name()}
	for _, s := range n.Servers {
		if s != old && len(side) < 3+replicas {
			side = append(side, s.Name())
		}
	}
	n.Split(side...)
	cut.Store(true)
	systest.Until(t, "another master", func() bool { return n.MasterBy(t, n.Sentinels[1]) != old })
	systest.Until(t, "both hosts to reject durable writes", func() bool {
		return strings.HasPrefix(p.status(0).StoreState, rejectsDurable) && strings.HasPrefix(p.status(1).StoreState, rejectsDurable)
	})
	c.decisions.Await(t, 200)
	c.checkNewWatcher(near, endpointsPerHost) // it gets the last snapshot
	cancel()
	all.Wait()
	n.Heal()
	systest.Until(t, "both hosts to be on one master", func() bool {
		a, b := p.status(0).StoreState, p.status(1).StoreState
		return a == b && n.MasterBy(t, n.Sentinels[0]) != old
	})
	n.AwaitWhole(t)
	c.checkLive(0)
	c.awaitEndpoints()
}

// startRollout rolls out the variant that has no traffic, unless a rollout is running.
func (c *callers) startRollout(client donav1.ControlPlaneClient) {
	c.t.Helper()
	systest.Until(c.t, "a rollout to be running", func() bool {
		ctx, cancel := context.WithTimeout(c.ctx, 5*time.Second)
		defer cancel()
		for _, canary := range []string{"v2", "v1"} {
			_, _ = client.StartRollout(ctx, &donav1.StartRolloutRequest{Service: "web", CanaryVariant: canary, StableVariant: map[string]string{"v1": "v2", "v2": "v1"}[canary],
				Steps: []uint32{10, 20, 30, 40, 50, 60, 70, 80, 90, 100}, StepSeconds: 1, MaxErrorPercent: 50, MinRequests: 1})
		}
		s, err := client.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		return err == nil && s.Rollout.GetState() == donav1.RolloutStatus_STATE_PROGRESSING
	})
}

func (c *callers) awaitPromotion() {
	c.t.Helper()
	client := c.client(1)
	systest.Until(c.t, "the rollout to be promoted", func() bool {
		ctx, cancel := context.WithTimeout(c.ctx, 5*time.Second)
		defer cancel()
		s, err := client.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		return err == nil && s.Rollout.GetState() == donav1.RolloutStatus_STATE_PROMOTED
	})
}

// Durable writes wait for one of two replicas, which the hosts report as not durable.
// The lagging replica becomes the master. Both hosts detect the rewind, serve nothing
// older, and resume after adoption.
func TestReplicaThatLags(t *testing.T) {
	systest.Long(t)
	p, n := newNetworkPair(t, "1")
	p.start()
	for i := range p.hosts {
		p.awaitDurability(i, "not durable: writes wait for 1 of 2 replicas")
	}
	c := startCallers(p)
	c.checkLive(0)
	c.watchers.AwaitQuiet(t, 3*time.Second)
	master, lags, other := n.Servers[0], n.Servers[1], n.Servers[2]
	n.Cut(func(from, to string) bool {
		return from == master.Name() && to == lags.Name() || from == lags.Name() && to == master.Name()
	})
	n.Reset(master.Name(), lags.Name())
	c.checkLive(0)
	c.checkLive(1)
	c.watchers.AwaitSameVersion(t)
	versions := c.watchers.Versions()
	other.Kill()
	master.Kill()
	n.Heal()
	systest.Until(t, "the replica that lags is the master", func() bool { return n.Master(t) == lags })
	systest.Until(t, "both hosts to detect the rewind", func() bool {
		a, b := p.status(0).StoreState, p.status(1).StoreState
		return strings.HasPrefix(a, "foreign: ") && strings.Contains(a, "rewound") && strings.HasPrefix(b, "foreign: ")
	})
	c.decisions.Await(t, 400)
	c.wantUnchanged(versions)
	n.Return(t, other)
	n.Return(t, master)
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	admin := p.admin(0)
	h, err := admin.AdoptStore(ctx, &donav1.AdoptStoreRequest{Reason: "the others are gone"})
	if err != nil {
		t.Fatalf("adopting: %v, %v", h, err)
	}
	n.AwaitWhole(t)
	systest.Until(t, "the release", func() bool {
		_, err := admin.ReleaseStore(t.Context(), &donav1.ReleaseStoreRequest{})
		return err == nil
	})
	c.acked = nil // the adoption accepts their loss
	c.checkLive(1)
	c.awaitEndpoints()
	c.checkStore(0)
	c.verifyChanges()
}

// One host is paused at each point of a rollout step, and the master dies. After the
// failover the other host takes steps, and the first resumes. Each step is audited
// once and starts where the previous one ended.
func TestFailoverInAStep(t *testing.T) {
	systest.Long(t)
	for _, point := range []string{"rollout.before-step", "rollout.inside-step", "rollout.after-step"} {
		t.Run(point, func(t *testing.T) {
			t.Parallel()
			p, g := newSentinelPair(t)
			p.hosts[0].CrashAt(point + ":1:stop")
			p.start()
			s := startPausedRollout(t, p)
			step := s.rollout()
			old := g.Master(t)
			old.Kill()
			systest.Until(t, "another master", func() bool { return g.Master(t) != old })
			g.Return(t, old)
			g.AwaitWhole(t)
			s.resume(step)
			s.stop()
			l := p.verify()
			if r := l.Rollouts[l.Newest]; len(l.Rollouts) != 1 || r.Ends != 1 || r.Entries-r.Holds != 1+uint64(len(pausedSteps))+1 {
				t.Errorf("the audit log has %d rollouts, the newest is %+v, want one with its start, %d steps and its end", len(l.Rollouts), r, len(pausedSteps))
			}
		})
	}
}
