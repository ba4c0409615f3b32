//go:build faults

package clients

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/process/backoff"
	"github.com/dodona-project/dodona/internal/testing/e2e/workload"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// connectThrough registers n endpoints with an SDK client behind a relay. That client
// then makes decisions, none of which may fail, until the test ends.
func connectThrough(t *testing.T, link *systest.Relay, h *systest.Host, n int) (service *dona.Service, stop func() (removals map[string]int)) {
	t.Helper()
	client := workload.Client(t, link.Address)
	for i := range n {
		_, err := client.Register(t.Context(), dona.OwnEndpoint{Service: "web", ID: fmt.Sprintf("e%02d", i), Address: fmt.Sprintf("10.0.0.%d:80", i+1), Variant: "v1", Region: "eu"})
		systest.Must(t, err)
	}
	service, stop = client.Service("web"), countRemovals(t.Context(), t, h, n)
	workload.AwaitRoutable(t, service)
	new(workload.Decisions).Start(t.Context(), t, service, 5*time.Millisecond)
	return service, stop
}

// countRemovals waits until a directly connected watcher sees all endpoints, and
// counts until stop how often each one is removed.
func countRemovals(ctx context.Context, t *testing.T, h *systest.Host, endpoints int) (stop func() map[string]int) {
	t.Helper()
	ctx, cancel := context.WithCancel(ctx)
	gone := map[string]int{}
	var work sync.WaitGroup
	all := make(chan struct{})
	api := donav1.NewControlPlaneClient(h.Dial())
	work.Go(func() {
		stream, err := api.WatchConfig(ctx, &donav1.WatchConfigRequest{Service: "web", ClientId: "witness"})
		var had map[string]bool
		for err == nil {
			var f *donav1.ConfigSnapshot
			if f, err = stream.Recv(); err != nil {
				break
			}
			now := map[string]bool{}
			for _, e := range f.Endpoints {
				now[e.Id] = true
			}
			if had == nil && len(now) == endpoints {
				close(all)
			} else if had == nil {
				continue
			}
			for id := range had {
				if !now[id] {
					gone[id]++
				}
			}
			had = now
		}
	})
	select {
	case <-all:
	case <-time.After(systest.Patience):
		t.Fatal("the endpoints are not there")
	}
	return func() map[string]int { cancel(); work.Wait(); return gone }
}

// With a delay of about 500 ms, and 30 % of the segments retransmitted, no endpoint
// expires, no decision fails, and changes arrive.
func TestLongLink(t *testing.T) {
	systest.Long(t)
	const endpoints = 10
	h := systest.NewHost(t)
	h.Flags = append(h.Flags, "--heartbeat", "5s")
	h.Serve()
	var mu sync.Mutex
	r := rand.New(rand.NewPCG(5, 1))
	jitter := systest.Impairment{Jitter: func() time.Duration {
		mu.Lock()
		defer mu.Unlock()
		late := time.Duration(300+r.IntN(400)) * time.Millisecond
		for again := 200 * time.Millisecond; r.IntN(10) < 3 && again < 2*time.Second; again *= 2 {
			late += again
		}
		return late
	}}
	link := h.System.Relay(h.GRPC)
	link.Impair(jitter, jitter)
	ctx := t.Context()
	service, gone := connectThrough(t, link, h, endpoints)
	admin := donav1.NewControlPlaneClient(h.Dial())
	for n := uint32(1); n <= 8; n++ {
		workload.SetFlag(t, admin, &donav1.FlagRule{Service: "web", Flag: "f", RolloutPercent: n, RolloutVariant: "v1"})
		status, err := admin.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		systest.Must(t, err)
		systest.Until(t, "the change", func() bool { return service.Status().Version >= status.Config.Version })
		_ = backoff.Sleep(ctx, 2*time.Second)
	}
	if lost := gone(); len(lost) > 0 {
		t.Errorf("endpoints lost their leases: %v", lost)
	}
}

// A link that is down every other half second for 30 s fails no decision, because the
// endpoints behind it are not all removed together. How often a single one is removed
// depends on its reconnect backoff.
func TestFlappingLink(t *testing.T) {
	systest.Long(t)
	const endpoints, lasts = 30, 30 * time.Second
	h := systest.NewHost(t)
	h.Flags = append(h.Flags, "--heartbeat", "5s") // a client waits up to 5 s before it reconnects
	h.Serve()
	link := h.System.Relay(h.GRPC)
	ctx := t.Context()
	service, gone := connectThrough(t, link, h, endpoints)
	for over := time.Now().Add(lasts); time.Now().Before(over); {
		link.Impair(systest.Impairment{Reset: true}, systest.Impairment{Reset: true})
		link.Disconnect()
		_ = backoff.Sleep(ctx, 500*time.Millisecond)
		link.Impair(systest.Impairment{}, systest.Impairment{})
		_ = backoff.Sleep(ctx, 500*time.Millisecond)
	}
	admin := donav1.NewControlPlaneClient(h.Dial())
	systest.Until(t, "all endpoints and the client to recover", func() bool {
		s, err := admin.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"})
		st := service.Status()
		return err == nil && len(s.Config.Endpoints) == endpoints && st.Version == s.Config.Version && !st.Stale
	})
	t.Logf("removals by endpoint: %v", gone())
}

// Clients that read 1 KiB a second, or nothing, do not delay other clients, and the
// host closes their streams.
func TestSlowReaders(t *testing.T) {
	systest.Long(t)
	h := systest.NewHost(t)
	h.Serve()
	ctx := t.Context()
	workload.StartFleet(ctx, t, donav1.NewControlPlaneClient(h.Dial()), "v1", 3)
	admin := donav1.NewControlPlaneClient(h.Dial())
	for n := range 60 { // so that a full snapshot exceeds the flow control window
		f := &donav1.FlagRule{Service: "web", Flag: fmt.Sprintf("big-%02d", n), RolloutVariant: "v1"}
		for v := range 8 {
			f.Targeting = append(f.Targeting, &donav1.TargetingRule{Attribute: "a", Values: []string{strings.Repeat(fmt.Sprint(v), 200)}, Variant: "v1"})
		}
		workload.SetFlag(t, admin, f)
	}
	client := workload.Client(t, h.GRPC)
	svc := client.Service("web")
	systest.Must(t, svc.Ready(ctx))
	// change publishes n residency changes, which are not coalesced, and waits for each.
	changes := 0
	change := func(n int) {
		for range n {
			before := svc.Status().Version
			changes++
			_, err := admin.SetServicePolicy(ctx, &donav1.SetServicePolicyRequest{Service: "web", Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"eu"}, RuleId: fmt.Sprint("r", changes)}})
			systest.Must(t, err)
			systest.Until(t, "a change", func() bool { return svc.Status().Version > before })
			_ = backoff.Sleep(ctx, 50*time.Millisecond)
		}
	}
	cuts := func() string { return systest.Metric(h.HTTP, "dona_snapshot_cut_total") }
	// A few changes block the sends to the slow readers. If those held up the others, the
	// rest could arrive only after a cut. A busy machine may need several attempts.
	var before string
	stop := func() {}
	systest.Until(t, "ten changes to overtake the slow readers", func() bool {
		stop()
		stop = startSlowReaders(t, h, 10)
		before = cuts()
		change(10)
		return before != "" && cuts() == before
	})
	change(90)
	systest.Until(t, "a slow reader to be cut", func() bool {
		change(1)
		n := cuts()
		return n != "" && n != before
	})
}

// startSlowReaders connects n watchers of full snapshots. Half of them receive 1 KiB a
// second, and the others nothing.
func startSlowReaders(t *testing.T, h *systest.Host, n int) (stop func()) {
	t.Helper()
	admin := donav1.NewControlPlaneClient(h.Dial())
	awaitWatchers := func(want int) {
		systest.Until(t, fmt.Sprint(want, " watchers"), func() bool {
			return int(workload.Status(t.Context(), admin, "web").GetWatchers().GetConnected()) == want
		})
	}
	awaitWatchers(1) // only the SDK client
	var links []*systest.Relay
	for i := range n {
		link := h.System.Relay(h.GRPC)
		link.Impair(systest.Impairment{}, systest.Impairment{Rate: 1024})
		links = append(links, link)
		conn := h.System.Dial(link.Address, grpc.WithStaticStreamWindowSize(64<<10), grpc.WithStaticConnWindowSize(64<<10))
		stream, err := donav1.NewControlPlaneClient(conn).WatchConfig(t.Context(), &donav1.WatchConfigRequest{Service: "web", ClientId: fmt.Sprint("slow-", i)})
		systest.Must(t, err)
		go func() {
			for err == nil { // until the connection is closed
				_, err = stream.Recv()
			}
		}()
	}
	awaitWatchers(1 + n)
	for _, link := range links[:n/2] {
		link.Impair(systest.Impairment{}, systest.Impairment{Drop: true})
	}
	return func() {
		for _, link := range links {
			link.Disconnect()
		}
	}
}

// 2,000 clients, each with its own connection, resynchronize after the host is killed,
// and its memory stays limited.
func TestReconnectStorm(t *testing.T) {
	systest.Long(t)
	const clients, most = 2000, 400 << 20
	h := systest.NewHost(t)
	h.Serve()
	ctx := t.Context()
	fleets := workload.StartFleet(ctx, t, donav1.NewControlPlaneClient(h.Dial()), "v1", 10)
	systest.Until(t, "the fleet", func() bool { return fleets.Registered.Load() == 10 })
	dial := func(ctx context.Context, address string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "tcp", address)
	}
	all := make([]*dona.Service, clients)
	for i := range all {
		c := workload.Client(t, h.GRPC, dona.WithDialer(dial), dona.WithReportInterval(time.Minute))
		all[i] = c.Service("web")
	}
	synced := func(version uint64) (n int) {
		for _, svc := range all {
			if st := svc.Status(); st.Version >= version && !st.Stale {
				n++
			}
		}
		return n
	}
	admin := donav1.NewControlPlaneClient(h.Dial())
	version := func() uint64 {
		s, err := admin.GetStatus(ctx, &donav1.GetStatusRequest{Service: "web"}, grpc.WaitForReady(true))
		systest.Must(t, err)
		return s.Config.Version
	}
	quarters := func(what string) {
		t.Helper()
		for quarter := 1; quarter <= 4; quarter++ { // each has its own time limit
			systest.Until(t, fmt.Sprintf("%d of 4 quarters of the clients to be %s", quarter, what), func() bool {
				return synced(version()) >= clients*quarter/4
			})
		}
	}
	quarters("in sync")
	largest := systest.PeakMemory(t, h.PID())
	h.Kill()
	systest.Until(t, "all clients to notice", func() bool { return synced(0) == 0 })
	h.Serve()
	quarters("in sync again")
	largest = max(largest, systest.PeakMemory(t, h.PID()))
	if largest > most {
		t.Errorf("the host took %d MiB, want at most %d", largest>>20, most>>20)
	}
	for _, svc := range all {
		_, err := svc.Pick(ctx, dona.Request{})
		systest.Must(t, err)
	}
}
