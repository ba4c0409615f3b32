// Package twohosts tests two dona-host processes that share a Redis store, through
// failures of hosts, Redis and Sentinels. A few scenarios also run on the embedded
// store.
package twohosts

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/e2e/ledger"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// pair is two development hosts on one store, each the other's fallback.
type pair struct {
	t      *testing.T
	hosts  [2]*systest.Host
	master func() *redistest.Server
}

// newPair prepares a pair on its own Redis server.
func newPair(t *testing.T) *pair {
	t.Helper()
	server := redistest.Start(t, redistest.Safe...)
	return newPairOn(t, server, server.Addr, server.Addr)
}

// newPairOn prepares a pair whose hosts reach server at the given addresses.
func newPairOn(t *testing.T, server *redistest.Server, first, second string) *pair {
	t.Helper()
	return newPairWith(t, func() *redistest.Server { return server }, [2]string{"redis://" + first, "redis://" + second})
}

func newPairWith(t *testing.T, master func() *redistest.Server, stores [2]string, flags ...string) *pair {
	t.Helper()
	s, p := systest.New(t, systest.Programs(t)), &pair{t: t, master: master}
	for i, url := range stores {
		p.hosts[i] = s.NewHost(fmt.Sprint("host", i))
		p.hosts[i].Flags = slices.Concat(p.hosts[i].Flags, []string{"--redis-cluster", cluster, "--store", url}, flags)
	}
	p.hosts[0].Fallback, p.hosts[1].Fallback = p.hosts[1].GRPC, p.hosts[0].GRPC
	return p
}

const cluster = "pair"

func (p *pair) start() {
	p.t.Helper()
	for _, h := range p.hosts {
		h.Serve()
	}
}

// dial connects to one host without its fallback.
func (p *pair) dial(i int) *grpc.ClientConn { return p.hosts[i].System.Dial(p.hosts[i].GRPC) }

func (p *pair) client(i int) donav1.ControlPlaneClient {
	return donav1.NewControlPlaneClient(p.dial(i))
}

// view kills both hosts and reads their store.
func (p *pair) view(read func(store.ReadTx)) {
	p.t.Helper()
	for _, h := range p.hosts {
		h.Kill()
	}
	ledger.ViewRedis(p.t, p.master().Addr, cluster, read)
}

// verify kills both hosts and checks that the records match the audit log.
func (p *pair) verify() (l *ledger.Ledger) {
	p.t.Helper()
	p.view(func(tx store.ReadTx) { l = ledger.VerifyTx(p.t, tx) })
	return l
}

// sameContent returns a watcher's check that no version has two contents. Watchers of
// both hosts share one check.
func sameContent() func(*donav1.ConfigSnapshot) error {
	var checksums sync.Map
	return func(s *donav1.ConfigSnapshot) error {
		if first, _ := checksums.LoadOrStore(s.Version, string(s.Checksum)); first != string(s.Checksum) {
			return fmt.Errorf("the checksum is %x, and was %x for another watcher", s.Checksum, first)
		}
		return nil
	}
}

// reportCanary reports successful calls of v2 to the hosts in turn until ctx ends.
func reportCanary(ctx context.Context, clients ...donav1.ControlPlaneClient) {
	for n := 1; backoff.Sleep(ctx, 50*time.Millisecond) == nil; n++ {
		_, _ = clients[n%len(clients)].ReportStats(ctx, &donav1.StatsBatch{ReporterId: "canary", Sequence: uint64(n), Calls: []*donav1.CallOutcome{
			{Service: "web", Variant: "v2", EndpointId: "v2-000", Success: true, LatencyUs: 1000, UnixMs: time.Now().UnixMilli(), Count: 5}}})
	}
}

// Two hosts act as one control plane: a version has the same content on both, reports
// add up, and a rollout takes each step once.
func TestTwoHosts(t *testing.T) {
	systest.Long(t)
	p := newPair(t)
	p.start()
	ctx, cancel := context.WithCancel(t.Context())
	var all sync.WaitGroup
	defer func() { cancel(); all.Wait() }()
	var clients [2]donav1.ControlPlaneClient
	var watchers workload.Watchers
	check := sameContent()
	for i := range clients {
		clients[i] = p.client(i)
		workload.StartFleet(ctx, t, clients[i], fmt.Sprint("v", i+1), 5)
		watchers = append(watchers, (&workload.Watcher{Check: check}).Start(ctx, t, clients[i], fmt.Sprint("c", i)))
	}
	watchers.AwaitEndpoints(t, 10)

	// Each host gets 20 batches of 5 calls, half of them from a reporter that alternates
	// between the hosts. Each batch is repeated at the other host, and counts once.
	now := time.Now().UnixMilli()
	for n := range 20 {
		for _, reporter := range []string{"moves", fmt.Sprint("stays-", n%2)} {
			batch := &donav1.StatsBatch{ReporterId: reporter, Sequence: uint64(n + 1), Calls: []*donav1.CallOutcome{
				{Service: "web", Variant: "v1", EndpointId: "v1-000", Success: true, LatencyUs: 1000, UnixMs: now, Count: 5}}}
			for _, i := range []int{n % 2, 1 - n%2} {
				workload.Retry(t, "a report", func(ctx context.Context) error {
					_, err := clients[i].ReportStats(ctx, batch)
					return err
				})
			}
		}
	}
	for i, client := range clients {
		var s *donav1.StatusReply
		workload.Retry(t, "a status", func(ctx context.Context) (err error) {
			s, err = client.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
			return err
		})
		var requests uint64
		for _, v := range s.Stats {
			requests += v.Requests
		}
		if requests != 200 {
			t.Errorf("host %d knows of %d calls, 200 were reported to both", i, requests)
		}
	}

	// A rollout is started at one host and watched at both.
	workload.StartRollout(t, clients[0], &donav1.StartRolloutRequest{
		Service: "web", CanaryVariant: "v2", StableVariant: "v1", Steps: []uint32{20, 50, 100}, StepSeconds: 1, MaxErrorPercent: 50, MinRequests: 1,
	})
	all.Go(func() { reportCanary(ctx, clients[:]...) })
	systest.Until(t, "the rollout to be promoted", func() bool {
		s, err := clients[1].GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		return err == nil && s.Rollout.GetState() == donav1.RolloutStatus_STATE_PROMOTED
	})
	watchers.AwaitSameVersion(t)
	cancel()
	all.Wait()
	l := p.verify()
	if r := l.Rollouts[l.Newest]; r == nil || r.Entries-r.Holds != 5 || r.Ends != 1 {
		t.Errorf("the audit log has the rollout %+v, want its start, three steps and its end", r)
	}
}
