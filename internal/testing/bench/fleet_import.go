package main

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

type importFigures struct{ cpu, redisCPU, imported, available, rss float64 }

func fleetImport(store string) ([]row, string, error) {
	size := scaled(10_000) // the limit of an upstream; all upstreams list the same addresses
	crowd, err := proxytest.NewCrowd(78, size)
	if err != nil {
		return nil, "", err
	}
	defer crowd.Close()
	// The small import is short and varies more, so it runs three times.
	var runs [4]importFigures
	for i, upstreams := range []int{1, 10, 1, 1} {
		if err := withSite(func(s *site) error { return runs[i].measure(s, store, upstreams, crowd.Addresses()) }); err != nil {
			return nil, "", err
		}
	}
	large, smalls := runs[1], []importFigures{runs[0], runs[2], runs[3]}
	slices.SortFunc(smalls, func(a, b importFigures) int { return cmp.Compare(a.cpu, b.cpu) })
	small := smalls[1]
	few := fmt.Sprintf("%d proxies", size)
	rows := []row{
		{work: "host CPU until all are available", ours: large.cpu, peer: small.cpu, unit: "s", what: few},
		{work: "until the import returns", ours: large.imported, peer: small.imported, unit: "s", what: few},
		{work: "until all are available", ours: large.available, peer: small.available, unit: "s", what: few},
		{work: "RSS at the end", ours: large.rss, peer: small.rss, unit: "MB", what: few},
	}
	if store == "redis" {
		rows = append(rows, row{work: "Redis CPU", ours: large.redisCPU, peer: small.redisCPU, unit: "s", what: few})
	}
	return rows, fmt.Sprintf("%d proxies in ten upstreams of one routing, with one worker. The host checks each proxy itself; its plugins' CPU is not included. The baseline is the run with the median CPU time of three.\n", 10*size), nil
}

func (f *importFigures) measure(s *site, store string, upstreams int, addresses []string) error {
	pools, err := s.startPool(store, upstreams, addresses[0])
	if err != nil {
		return err
	}
	available := func(want int, pause time.Duration) error {
		return retry(10*time.Minute, pause, func(ctx context.Context) error {
			resp, err := pools.GetAvailability(ctx, &controlplanev1.GetAvailabilityRequest{})
			for _, u := range resp.GetUpstreams() {
				if int(u.ByState["AVAILABLE"]) != want {
					return fmt.Errorf("upstream %s has %v", u.Upstream, u.ByState)
				}
			}
			return err
		})
	}
	if err := available(1, 100*time.Millisecond); err != nil { // the plugins have started
		return err
	}
	before, _, err := s.process()
	if err != nil {
		return err
	}
	begin, redis := time.Now(), treeCPU(s.redisPID)
	profiled := s.profile(fmt.Sprintf("import-%s-%d", store, upstreams*len(addresses)), *fleetSample)
	for i := range upstreams {
		if _, err := pools.ImportProxies(s.ctx, &controlplanev1.ImportProxiesRequest{Upstream: fmt.Sprint("u", i), List: strings.Join(addresses, "\n")}); err != nil {
			return err
		}
	}
	f.imported = time.Since(begin).Seconds()
	if err := available(len(addresses), 500*time.Millisecond); err != nil {
		return err
	}
	f.available, f.redisCPU = time.Since(begin).Seconds(), (treeCPU(s.redisPID) - redis).Seconds()
	if f.cpu, f.rss, err = s.process(); err != nil {
		return err
	}
	f.cpu -= before
	workers, err := pools.ListWorkers(s.ctx, &controlplanev1.ListWorkersRequest{})
	if err != nil {
		return err
	}
	if len(workers.Workers) != 1 || workers.Workers[0].OwnedProxies == 0 {
		return fmt.Errorf("the worker was assigned no proxies: %v", workers)
	}
	return <-profiled
}

// startPool starts a host and a worker, with one proxy in each upstream.
func (s *site) startPool(store string, upstreams int, proxy string) (controlplanev1.PoolAdminClient, error) {
	conn, err := s.publishPool(store, upstreams, proxy)
	if err == nil {
		_, err = s.startWorker(worker.Config{WorkerID: "w"})
	}
	return controlplanev1.NewPoolAdminClient(conn), err
}

// publishPool starts a host with one proxy in each upstream, and returns an admin's connection.
func (s *site) publishPool(store string, upstreams int, proxy string) (*grpc.ClientConn, error) {
	if err := s.startHost(store); err != nil {
		return nil, err
	}
	conn, err := s.dial("admin/bench")
	if err != nil {
		return nil, err
	}
	var list, refs []string
	for i := range upstreams {
		list = append(list, fmt.Sprintf("{name: u%d, protocol: http, ttl: 24h, allowAddresses: [loopback], source: {type: static, proxies: [%q]}, check: {maxInFlight: 128}}", i, proxy))
		refs = append(refs, fmt.Sprintf("{name: u%d}", i))
	}
	pools := controlplanev1.NewPoolAdminClient(conn)
	if err := retry(30*time.Second, 200*time.Millisecond, func(ctx context.Context) error {
		_, err := pools.PublishConfig(ctx, &controlplanev1.PublishConfigRequest{Yaml: fmt.Sprintf(
			"cluster: {id: bench, environment: bench}\nupstreams: [%s]\nroutings: [{name: all, upstreams: [%s]}]\n", strings.Join(list, ", "), strings.Join(refs, ", "))})
		return err
	}); err != nil {
		return nil, err
	}
	return conn, nil
}
