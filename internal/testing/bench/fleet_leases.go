package main

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

type leaseFigures struct {
	usage
	services                  int
	startCPU, storeMB, expiry float64
}

func fleetLeases(store string) ([]row, string, error) {
	small, large, err := bothScales(scaled(1000), func(services int) (f leaseFigures, err error) {
		f.services = services
		err = withSite(func(s *site) error { return f.measure(s, store) })
		return f, err
	})
	if err != nil {
		return nil, "", err
	}
	etcd := etcdFigures{name: "etcd"}
	if *fleetBaseline {
		if etcd, err = measureEtcd(); err != nil {
			return nil, "", fmt.Errorf("etcd: %w", err)
		}
	}
	few, many := fmt.Sprintf("%d endpoints", small.services*endpointsPerService), fmt.Sprintf("%d endpoints", large.services*endpointsPerService)
	added := float64((large.services - small.services) * endpointsPerService)
	rows := []row{
		{work: "host CPU (one core = 100), " + few, ours: small.cpu, peer: etcd.small.cpu, unit: "%", what: etcd.name},
		{work: "host CPU, " + many, ours: large.cpu, peer: etcd.large.cpu, unit: "%", what: etcd.name},
		{work: "host CPU during slow start, " + many, ours: large.startCPU, peer: large.cpu, unit: "%", what: "steady state"},
		{work: "peak RSS, " + few, ours: small.peakRSS(), peer: etcd.small.peakRSS(), unit: "MB", what: etcd.name},
		{work: "peak RSS, " + many, ours: large.peakRSS(), peer: etcd.large.peakRSS(), unit: "MB", what: etcd.name},
		{work: "RSS per additional endpoint", ours: 1000 * (large.peakRSS() - small.peakRSS()) / added,
			peer: 1000 * (etcd.large.peakRSS() - etcd.small.peakRSS()) / added, unit: "KB", what: etcd.name},
		{work: "disk writes, " + many, ours: large.written, peer: small.written, unit: "MB/s", what: few},
		{work: "store size, " + many, ours: large.storeMB, peer: small.storeMB, unit: "MB", what: few},
		{work: "one endpoint per service falls silent: until no watcher lists it", ours: large.expiry, peer: small.expiry, unit: "s", what: few},
	}
	if store == "redis" {
		a, b, err := bothScales(scaled(1000), reportLookups)
		if err != nil {
			return nil, "", err
		}
		rows = append(rows,
			row{work: "Redis CPU, " + many, ours: large.redisCPU, peer: small.redisCPU, unit: "%", what: few},
			row{work: fmt.Sprintf("one report among %d idle services", large.services), ours: b, peer: a, unit: "lookups", what: fmt.Sprintf("%d services", small.services)})
	}
	text := fmt.Sprintf("Each service has %d endpoints and one watcher on one mTLS connection. Measured for %s.", endpointsPerService, *fleetSample)
	if *fleetBaseline {
		text += fmt.Sprintf(" In etcd, each endpoint is a key with a lease and a keep-alive stream; it served %.0f of %.0f keep-alives/s.",
			etcd.large.renewals, float64(large.services*endpointsPerService)/heartbeat.Seconds())
	}
	return rows, text + "\n", nil
}

func (f *leaseFigures) measure(s *site, store string) error {
	if err := s.startHost(store); err != nil {
		return err
	}
	owners, err := s.registerFleet(f.services)
	if err != nil {
		return err
	}
	watchers := make([]*dona.Service, f.services)
	for i, c := range owners {
		watchers[i] = c.Service(serviceName(i))
	}
	listed := func(want int) error {
		return retry(fleetPatience, 50*time.Millisecond, func(context.Context) error {
			for i, w := range watchers {
				if n := w.Status().Endpoints; n != want {
					return fmt.Errorf("%s has %d endpoints, want %d", serviceName(i), n, want)
				}
			}
			return nil
		})
	}
	name := fmt.Sprintf("leases-%s-%d", store, f.services*endpointsPerService)
	start, err := s.measure(name+"-start", max(*fleetWarmUp, time.Second))
	if err := cmp.Or(err, listed(endpointsPerService)); err != nil {
		return err
	}
	f.startCPU = start.cpu
	if f.usage, err = s.measure(name, *fleetSample); err != nil {
		return err
	}
	if f.storeMB, err = s.storeSize(); err != nil {
		return err
	}

	// The SDK cannot be made to fall silent, so each service gets one more endpoint
	// on a plain stream. They all send their last heartbeat together.
	streams := make([]donav1.ControlPlane_RegisterEndpointClient, f.services)
	beat := func(i int) error {
		return streams[i].Send(&donav1.EndpointHeartbeat{Service: serviceName(i), EndpointId: "silent", Address: endpointAddress, Variant: "v1", Region: fleetRegion})
	}
	if err := spread(f.services, 0, func(i int) error {
		conn, err := s.dial("svc/" + serviceName(i))
		if err == nil {
			streams[i], err = donav1.NewControlPlaneClient(conn).RegisterEndpoint(s.ctx)
		}
		return err
	}); err != nil {
		return err
	}
	if err := cmp.Or(spread(f.services, 0, beat), listed(endpointsPerService+1), spread(f.services, 0, beat)); err != nil {
		return err
	}
	begin := time.Now()
	err = listed(endpointsPerService)
	f.expiry = time.Since(begin).Seconds()
	return err
}

// reportLookups counts the Redis key lookups of a report and the background work that
// follows it. Taking the minimum of many samples excludes periodic work.
func reportLookups(services int) (lookups float64, err error) {
	err = withSite(func(s *site) error {
		if err := s.startHost("redis"); err != nil {
			return err
		}
		owner, err1 := s.client(serviceName(0))
		report, err2 := s.reporter()
		if err := cmp.Or(err1, err2, spread(services, 0, func(i int) error { return s.configure(serviceName(i), 0) })); err != nil {
			return err
		}
		if err := s.register(owner, serviceName(0), "endpoint-0", "v1"); err != nil {
			return err
		}
		lookups = math.Inf(1)
		for range 40 {
			before, err1 := redisInfo(s.ctx, s.redis, "keyspace_hits", "keyspace_misses")
			err2 := report(s.ctx)
			time.Sleep(120 * time.Millisecond) // longer than the planner's interval
			after, err3 := redisInfo(s.ctx, s.redis, "keyspace_hits", "keyspace_misses")
			if err := cmp.Or(err1, err2, err3); err != nil {
				return err
			}
			lookups = min(lookups, after-before)
		}
		return nil
	})
	return lookups, err
}
