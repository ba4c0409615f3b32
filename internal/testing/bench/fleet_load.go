package main

import (
	"context"
	"fmt"
	"math"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	fleetRegion    = "eu-west"
	callsPerSecond = 20
	badVariant     = "bad"
	faultPercent   = 20
	// endpointAddress is never dialled: clients report each pick as a finished call.
	endpointAddress = "127.0.0.1:9"
)

// registerFleet registers each service's endpoints through one client, with their
// heartbeats spread over the interval, and returns the clients.
func (s *site) registerFleet(services int) ([]*dona.Client, error) {
	owners := make([]*dona.Client, services)
	if err := spread(services, 0, func(i int) (err error) {
		if owners[i], err = s.client(serviceName(i)); err != nil {
			return err
		}
		return s.register(owners[i], serviceName(i), "endpoint-0", "v1")
	}); err != nil {
		return nil, err
	}
	return owners, spread(services*(endpointsPerService-1), heartbeat, func(i int) error {
		n := 1 + i/services
		return s.registerIn(regionOf(n), owners[i%services], serviceName(i%services), fmt.Sprint("endpoint-", n), "v1")
	})
}

func (s *site) register(c *dona.Client, service, id, variant string) error {
	return s.registerIn(fleetRegion, c, service, id, variant)
}

func (s *site) registerIn(region string, c *dona.Client, service, id, variant string) error {
	ctx, cancel := context.WithTimeout(s.ctx, fleetPatience)
	defer cancel()
	r, err := c.Register(ctx, dona.OwnEndpoint{Service: service, ID: id, Address: addressIn(region), Variant: variant, Region: region})
	if err != nil {
		return err
	}
	return r.Wait(ctx)
}

// configure gives a service a residency policy and some flags. It retries because
// administrative calls are rate limited.
func (s *site) configure(service string, flags int) error {
	err := retry(fleetPatience, 250*time.Millisecond, func(ctx context.Context) error {
		_, err := s.admin.SetServicePolicy(ctx, &donav1.SetServicePolicyRequest{
			Service: service, Residency: &donav1.ResidencyPolicy{AllowedRegions: fleetRegions(), RuleId: "eu-only"},
			AuditPerBatch: fleetPerBatch,
		})
		return err
	})
	for i := 0; i < flags && err == nil; i++ {
		err = retry(fleetPatience, 250*time.Millisecond, func(ctx context.Context) error { return s.setFlag(ctx, service, fmt.Sprint("flag-", i)) })
	}
	return err
}

func (s *site) setFlag(ctx context.Context, service, flag string) error {
	_, err := s.admin.SetFlag(ctx, &donav1.SetFlagRequest{Rule: &donav1.FlagRule{Service: service, Flag: flag, RolloutPercent: 20, RolloutVariant: "v1"}})
	return err
}

// startServices starts a host with services that have endpoints, residency and three flags.
func (s *site) startServices(store string, services int) error {
	if err := s.startHost(store); err != nil {
		return err
	}
	if err := s.setBoundaries(); err != nil {
		return err
	}
	return s.addServices(services)
}

func (s *site) addServices(services int) error {
	if err := spread(services, 0, func(i int) error { return s.configure(serviceName(i), 3) }); err != nil {
		return err
	}
	_, err := s.registerFleet(services)
	return err
}

// traffic is a set of SDK clients that each call one service.
type traffic struct {
	clients           []*dona.Client
	decisions, failed atomic.Uint64
	faulty            atomic.Bool // badVariant fails faultPercent of its calls
	stop              func()
}

func (s *site) startTraffic(services, clients int) (*traffic, error) {
	t := &traffic{clients: make([]*dona.Client, clients)}
	targets := make([]*dona.Service, clients)
	ready, cancelReady := context.WithTimeout(s.ctx, fleetPatience)
	defer cancelReady()
	if err := spread(clients, 2*time.Second, func(i int) (err error) {
		if t.clients[i], err = s.clientIn(regionOf(i/services), serviceName(i%services)); err != nil {
			return err
		}
		targets[i] = t.clients[i].Service(serviceName(i % services))
		return targets[i].Ready(ready)
	}); err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(s.ctx)
	var running sync.WaitGroup
	t.stop = func() { cancel(); running.Wait() }
	for group := range slices.Chunk(targets, 100) {
		running.Go(func() { t.call(ctx, group) })
	}
	time.Sleep(time.Second) // until all have started
	return t, nil
}

// call makes up for late rounds. Clients start over one second, so that they do not all
// report at the same moment.
func (t *traffic) call(ctx context.Context, targets []*dona.Service) {
	for round, next := 1, time.Now(); ctx.Err() == nil; round++ {
		for _, target := range targets[:min(len(targets), len(targets)*round/callsPerSecond)] {
			pick, err := target.Pick(context.Background(), dona.Request{Unit: strconv.Itoa(rand.IntN(1e6))})
			if err != nil {
				t.failed.Add(1)
				continue
			}
			failing := pick.Endpoint.Variant == badVariant && t.faulty.Load()
			pick.Done(dona.Outcome{Success: !failing || rand.IntN(100) >= faultPercent, Latency: callLatency()})
			t.decisions.Add(1)
		}
		next = next.Add(time.Second / callsPerSecond)
		time.Sleep(time.Until(next))
	}
}

// callLatency is log-normal, with a median of 5 ms. Equal latencies would make reports unusually small.
func callLatency() time.Duration {
	return time.Duration(float64(5*time.Millisecond) * math.Exp(rand.NormFloat64()/2))
}

func (t *traffic) dropped() (items float64) {
	for _, c := range t.clients {
		items += float64(c.Stats().Dropped)
	}
	return items
}

// reporter returns a function that sends one report of one audited call to the first
// service, and fails unless the host accepts all of it.
func (s *site) reporter() (func(context.Context) error, error) {
	service := serviceName(0)
	conn, err := s.dial("svc/" + service)
	var sequence uint64
	return func(ctx context.Context) error {
		sequence++
		now := time.Now().UnixMilli()
		ack, err := donav1.NewControlPlaneClient(conn).ReportStats(ctx, &donav1.StatsBatch{
			ReporterId: "bench", Sequence: sequence,
			Calls: []*donav1.CallOutcome{{Service: service, Variant: "v1", EndpointId: "endpoint-0", Success: true, UnixMs: now}},
			Audits: []*donav1.AuditEvent{{Service: service, UnixMs: now, Decision: donav1.AuditEvent_DECISION_ALLOW,
				AllowedRegions: []string{fleetRegion}, EndpointId: "endpoint-0", EndpointRegion: fleetRegion}},
		})
		if ack.GetDropped() > 0 {
			return fmt.Errorf("the host dropped %d report items", ack.Dropped)
		}
		return err
	}, err
}
