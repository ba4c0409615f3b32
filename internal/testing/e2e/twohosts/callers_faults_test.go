//go:build faults

package twohosts

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// callers is 50 SDK clients that know both hosts and make 200 decisions a second, with
// endpoints and three watchers on each host.
type callers struct {
	*pair
	ctx       context.Context
	stop      func()
	watchers  workload.Watchers // those of host 0 first
	services  []*dona.Service
	decisions workload.Decisions
	acked     []string // changes that a host has acknowledged
}

const endpointsPerHost = 10

func startCallers(p *pair) *callers {
	t := p.t
	t.Helper()
	ctx, cancel := context.WithCancel(t.Context())
	var closing sync.WaitGroup
	c := &callers{pair: p, ctx: ctx, stop: func() { cancel(); closing.Wait() }}
	check := sameContent()
	for i, h := range p.hosts {
		// Endpoints move to the other host when their stream breaks, but watchers do not.
		workload.StartFleet(ctx, t, donav1.NewControlPlaneClient(h.Dial()), fmt.Sprint("v", i+1), endpointsPerHost)
		client := p.client(i)
		for n := range 3 {
			w := &workload.Watcher{MinEndpoints: endpointsPerHost, Check: check}
			c.watchers = append(c.watchers, w.Start(ctx, t, client, fmt.Sprintf("h%d-%d", i, n)))
		}
	}
	c.awaitEndpoints()
	for range 50 {
		client := workload.Client(t, p.hosts[0].GRPC+","+p.hosts[1].GRPC)
		c.services = append(c.services, client.Service("web"))
		c.decisions.Start(ctx, t, client.Service("web"), 250*time.Millisecond)
		closing.Go(func() { <-ctx.Done(); _ = client.Close() })
	}
	t.Cleanup(c.stop)
	return c
}

// watchersExcept omits the watchers of a host that is down, if one is given.
func (c *callers) watchersExcept(down ...int) workload.Watchers {
	if len(down) == 0 {
		return c.watchers
	}
	return c.watchers[3*(1-down[0]):][:3]
}

func (c *callers) awaitEndpoints(down ...int) {
	c.t.Helper()
	c.watchersExcept(down...).AwaitEndpoints(c.t, 2*endpointsPerHost)
}

// checkLive waits for decisions, and then calls checkChange.
func (c *callers) checkLive(at int, down ...int) {
	c.t.Helper()
	c.decisions.Await(c.t, 100)
	c.checkChange(at, down...)
}

// checkChange makes a change at a host and waits until the watchers have received it.
func (c *callers) checkChange(at int, down ...int) {
	c.t.Helper()
	watchers, conn := c.watchersExcept(down...), c.dial(at)
	defer conn.Close()
	versions := watchers.Versions()
	systest.Eventually(c.t, func() error { return c.change(donav1.NewControlPlaneClient(conn)) })
	watchers.AwaitNewer(c.t, versions)
}

// change attempts one durable write.
func (c *callers) change(client donav1.ControlPlaneClient) error {
	ctx, cancel := context.WithTimeout(c.ctx, 5*time.Second)
	defer cancel()
	value := fmt.Sprint("n", time.Now().UnixNano())
	_, err := client.SetFlag(ctx, &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: "web", Flag: "alive", RolloutVariant: value}}, grpc.WaitForReady(true))
	if err == nil {
		c.acked = append(c.acked, value)
	}
	return err
}

// checkNewWatcher checks that a new watcher receives at least n endpoints.
func (c *callers) checkNewWatcher(client donav1.ControlPlaneClient, n int) {
	c.t.Helper()
	ctx, cancel := context.WithCancel(c.ctx)
	defer cancel()
	w := (&workload.Watcher{MinEndpoints: n}).Start(ctx, c.t, client, "late")
	systest.Until(c.t, "a new watcher's snapshot", func() bool { return w.Endpoints.Load() >= int64(n) })
}

// wantUnchanged checks that hosts with a foreign store have published nothing.
func (c *callers) wantUnchanged(versions []uint64) {
	c.t.Helper()
	for i, w := range c.watchers {
		if w.Version.Load() != versions[i] || w.Endpoints.Load() != 2*endpointsPerHost {
			c.t.Errorf("watcher %d went from version %d to %d, with %d endpoints", i, versions[i], w.Version.Load(), w.Endpoints.Load())
		}
	}
}

// awaitMove waits until all clients have left a host and are current on the other.
func (c *callers) awaitMove(from int) {
	c.t.Helper()
	systest.Until(c.t, fmt.Sprint("all clients to leave host ", from), func() bool {
		newest := c.watchersExcept(from)[0].Version.Load()
		return !slices.ContainsFunc(c.services, func(s *dona.Service) bool {
			now := s.Status()
			return now.Host != c.hosts[1-from].GRPC || now.Stale || now.Version < newest
		})
	})
}

// checkStore runs dona store check on a host under load.
func (c *callers) checkStore(at int) {
	c.t.Helper()
	admin := c.admin(at)
	systest.Eventually(c.t, func() error {
		ctx, cancel := context.WithTimeout(c.ctx, 20*time.Second)
		defer cancel()
		r, err := admin.CheckStore(ctx, &donav1.CheckStoreRequest{}, grpc.WaitForReady(true))
		for _, problem := range r.GetProblems() {
			c.t.Errorf("store check: %s", problem)
		}
		return err
	})
}

// verifyChanges stops everything, verifies the store, and checks that each acknowledged
// change is in the audit log exactly once.
func (c *callers) verifyChanges() {
	c.t.Helper()
	c.stop()
	audited := map[string]int{}
	for _, value := range c.verify().FlagHistory["alive"] {
		audited[value]++
	}
	for _, value := range c.acked {
		if audited[value] != 1 {
			c.t.Errorf("the change %s was acknowledged and is in the audit log %d times", value, audited[value])
		}
	}
}

func (p *pair) admin(i int) donav1.HostAdminClient { return donav1.NewHostAdminClient(p.dial(i)) }

func (p *pair) status(i int) (h *donav1.HostStatus) {
	p.t.Helper()
	conn := p.dial(i)
	defer conn.Close()
	workload.Retry(p.t, "GetHost", func(ctx context.Context) (err error) {
		h, err = donav1.NewHostAdminClient(conn).GetHost(ctx, &donav1.GetHostRequest{})
		return err
	})
	return h
}

// awaitDurability waits until a host's reported durability starts with want. On a busy
// machine it briefly reports an unavailable server instead.
func (p *pair) awaitDurability(i int, want string) {
	p.t.Helper()
	systest.Eventually(p.t, func() error {
		if got := p.status(i).Durability; !strings.HasPrefix(got, want) {
			return fmt.Errorf("the durability of host %d is %q, want %q", i, got, want)
		}
		return nil
	})
}
