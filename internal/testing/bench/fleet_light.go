package main

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	grpcbackoff "google.golang.org/grpc/backoff"
	"google.golang.org/grpc/resolver"
	"google.golang.org/grpc/resolver/manual"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// lightFleet is a set of clients that cost a host what SDK clients do, but route no calls.
// Each has its own mTLS connection and watch, and reports the calls that it would have made.
type lightFleet struct {
	watching           atomic.Int64
	decisions, dropped atomic.Uint64 // as acknowledged
	stop               func()
}

type lightClient struct {
	fleet       *lightFleet
	id, service string
	api         donav1.ControlPlaneClient
	version     atomic.Uint64
	changed     chan struct{} // a new snapshot has arrived
}

// startLightFleet starts clientsPerService clients for each service in a range.
func (s *site) startLightFleet(from, to int) (*lightFleet, error) {
	ctx, cancel := context.WithCancel(s.ctx)
	var reporting sync.WaitGroup
	f := &lightFleet{stop: func() { cancel(); reporting.Wait() }}
	clients := (to - from) * clientsPerService
	return f, spread(clients, time.Duration(clients)*5*time.Millisecond, func(i int) error {
		c := &lightClient{fleet: f, id: fmt.Sprint("light-", i), service: serviceName(from + i/2%(to-from)), changed: make(chan struct{}, 1)}
		hosts, order := manual.NewBuilderWithScheme("hosts"), []string{s.address, s.others[0]}
		hosts.InitialState(resolver.State{Addresses: []resolver.Address{{Addr: order[i%2]}, {Addr: order[1-i%2]}}})
		conn, err := s.dialTarget("hosts:///", "svc/"+c.service, grpc.WithResolvers(hosts),
			grpc.WithConnectParams(grpc.ConnectParams{MinConnectTimeout: 5 * time.Second, Backoff: grpcbackoff.Config{BaseDelay: time.Second, Multiplier: 2, Jitter: 0.9, MaxDelay: 15 * time.Second}}),
			grpc.WithDefaultCallOptions(grpc.WaitForReady(true)),
			grpc.WithStaticStreamWindowSize(2<<20), grpc.WithStaticConnWindowSize(2<<20), grpc.WithReadBufferSize(0))
		if err != nil {
			return err
		}
		c.api = donav1.NewControlPlaneClient(conn)
		go c.watch(s.ctx)
		reporting.Go(func() { c.report(s.ctx, ctx.Done()) })
		return nil
	})
}

func (c *lightClient) watch(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(rand.N(500 * time.Millisecond)) {
		stream, err := c.api.WatchConfig(ctx, &donav1.WatchConfigRequest{Service: c.service, ClientId: c.id, CallerService: c.service, CallerRegion: fleetRegion, AcceptDelta: true})
		if err != nil {
			continue
		}
		c.fleet.watching.Add(1)
		for frame, err := stream.Recv(); err == nil; frame, err = stream.Recv() {
			if c.version.Swap(frame.Version) != frame.Version && len(c.changed) == 0 {
				c.changed <- struct{}{}
			}
		}
		c.fleet.watching.Add(-1)
	}
}

// report follows the host's delay, and repeats a batch until it is acknowledged.
func (c *lightClient) report(ctx context.Context, stop <-chan struct{}) {
	var ack *donav1.ReportAck
	var applied uint64
	for sequence, last := uint64(1), time.Now(); ; sequence++ {
		select {
		case <-time.After(max(time.Duration(ack.GetDelayMs())*time.Millisecond, time.Second)):
		case <-c.changed:
			time.Sleep(rand.N(time.Second))
		case <-stop:
			return
		}
		calls := max(1, int(time.Since(last).Seconds()*callsPerSecond/endpointsPerService+0.5))
		batch := c.batch(sequence, uint32(calls))
		if last = time.Now(); applied != c.version.Load() {
			applied = c.version.Load()
			batch.Applied = []*donav1.AppliedConfig{{Service: c.service, Version: applied}}
		}
		batch.Delayed = ack.GetDelayMs() > 0 && batch.Applied == nil
		pause := rand.N(5 * time.Second)
		if batch.Delayed {
			pause = 7500*time.Millisecond + rand.N(7500*time.Millisecond)
		}
		err := retry(2*fleetPatience, pause, func(context.Context) (err error) {
			ack, err = c.api.ReportStats(ctx, batch)
			return err
		})
		if c.fleet.dropped.Add(uint64(ack.GetDropped())); err != nil {
			c.fleet.dropped.Add(uint64(len(batch.Calls) + len(batch.Audits) + len(batch.Exposures)))
		}
		c.fleet.decisions.Add(uint64(calls * endpointsPerService))
	}
}

// batch has the items of a delayed SDK report with so many calls to each endpoint.
func (c *lightClient) batch(sequence uint64, calls uint32) *donav1.StatsBatch {
	b := &donav1.StatsBatch{ReporterId: c.id, Sequence: sequence, AcceptsDelay: true}
	now, version := time.Now().UnixMilli(), c.version.Load()
	latencies, counts := make([]uint64, min(calls, 30)), slices.Repeat([]uint32{1}, int(min(calls, 30)))
	for i := range latencies {
		latencies[i] = uint64(callLatency().Microseconds())
	}
	counts[0] += calls - uint32(len(counts))
	for i := range endpointsPerService {
		id := fmt.Sprint("endpoint-", i)
		b.Calls = append(b.Calls, &donav1.CallOutcome{Service: c.service, CallerService: c.service, Variant: "v1", EndpointId: id, Success: true,
			UnixMs: now, ConfigVersion: version, Count: calls, LatencyUs: 5000, LatenciesUs: latencies, LatencyCounts: counts, Sampling: true})
		b.Audits = append(b.Audits, &donav1.AuditEvent{Service: c.service, Decision: donav1.AuditEvent_DECISION_ALLOW, RuleId: "eu-only",
			AllowedRegions: []string{fleetRegion}, EndpointId: id, EndpointRegion: fleetRegion, UnixMs: now, ConfigVersion: version, Count: calls})
	}
	for _, flag := range []string{"flag-0", "flag-1", "flag-2"} {
		b.FlagUses = append(b.FlagUses, &donav1.FlagUse{Service: c.service, Flag: flag})
		for _, variant := range []string{"", "v1"} {
			b.Exposures = append(b.Exposures, &donav1.Exposure{Service: c.service, Flag: flag, Variant: variant, Reason: donav1.Reason_REASON_DEFAULT,
				UnixMs: now, ConfigVersion: version, Count: calls})
		}
	}
	return b
}
