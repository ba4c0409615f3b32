package main

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials"

	"github.com/dodona-project/dodona/internal/testing/proxytest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/dona/identity"
	"github.com/dodona-project/dodona/sdk/worker"
)

const (
	trafficWorkers   = 20
	trafficUpstreams = 4
	trafficAddresses = 500 // each upstream lists them all
	trafficSites     = 100_000
	trafficClients   = 50
	trafficTick      = 20 * time.Millisecond
	trafficWarmUp    = 5 * time.Second
)

// trafficRun is one load on a new host, and its results.
type trafficRun struct {
	rate  int  // outcomes a second
	crawl bool // every request goes to a new site

	outcomes, requests atomic.Uint64
	usage
	achieved, storeMB, readMS float64
	dropped                   uint64
	series                    int
}

func fleetTraffic(store string) ([]row, string, error) {
	crowd, err := proxytest.NewCrowd(78, trafficAddresses)
	if err != nil {
		return nil, "", err
	}
	defer crowd.Close()
	rate := scaled(100_000)
	full, tenth, crawl := &trafficRun{rate: rate}, &trafficRun{rate: rate / 10}, &trafficRun{rate: rate, crawl: true}
	for _, run := range []*trafficRun{full, tenth, crawl} {
		if err := withSite(func(s *site) error { return run.measure(s, store, crowd.Addresses()) }); err != nil {
			return nil, "", err
		}
	}
	var rows []row
	for _, run := range []*trafficRun{full, crawl} {
		add := func(work string, ours, peer float64, unit string) {
			if run.crawl {
				work = "crawl: " + work
			}
			rows = append(rows, row{work: work, ours: ours, peer: peer, unit: unit, what: fmt.Sprintf("%d outcomes a second", tenth.rate)})
		}
		add("outcomes", run.achieved, tenth.achieved, "a second")
		add("host CPU", run.cpu, tenth.cpu, "% of a core")
		add("peak RSS", run.peakRSS(), tenth.peakRSS(), "MB")
		add("size of the store", run.storeMB, tenth.storeMB, "MB")
		add("disk writes", run.written, tenth.written, "MB/s")
		add("reading the totals", run.readMS, tenth.readMS, "ms")
		if store == "redis" {
			add("Redis CPU", run.redisCPU, tenth.redisCPU, "% of a core")
		}
	}
	return rows, fmt.Sprintf("%d SDK workers report for %d proxies in %d upstreams, which the host also checks. %d clients request %d sites with a Zipf distribution. "+
		"Of the outcomes, 3%% are failed attempts, 0.1%% blame the proxy, 0.02%% are bans and 0.5%% are failed requests. "+
		"In the crawl, each of %d outcomes names a new site, and the host has %d dona_pool series, against %d. "+
		"Dropped outcomes: %d, and %d in the crawl. Without drops, the totals must equal what the workers reported.\n",
		trafficWorkers, trafficUpstreams*trafficAddresses, trafficUpstreams, trafficClients, trafficSites,
		crawl.outcomes.Load(), crawl.series, full.series, full.dropped, crawl.dropped), nil
}

func (r *trafficRun) measure(s *site, store string, addresses []string) error {
	conn, err := s.publishPool(store, trafficUpstreams, addresses[0])
	if err != nil {
		return err
	}
	workers, owned, err := s.startTrafficWorkers(controlplanev1.NewPoolAdminClient(conn), addresses)
	if err != nil {
		return err
	}
	ctx, stop := context.WithCancel(s.ctx)
	defer stop()
	var load sync.WaitGroup
	for id, w := range workers {
		load.Go(func() { r.generate(ctx, w, owned[id]) })
	}
	time.Sleep(trafficWarmUp)
	begin, before := time.Now(), r.outcomes.Load()
	if r.usage, err = s.measure(fmt.Sprintf("traffic-%s-%d-crawl-%t", store, r.rate, r.crawl), *fleetSample); err != nil {
		return err
	}
	r.achieved = float64(r.outcomes.Load()-before) / time.Since(begin).Seconds()
	stop()
	load.Wait()
	if err := r.checkTotals(conn, workers); err != nil {
		return err
	}
	if r.storeMB, err = s.storeSize(); err != nil {
		return err
	}
	resp, err := http.Get("http://" + s.metrics + "/metrics")
	if err != nil {
		return err
	}
	defer func() { _ = resp.Body.Close() }()
	page, err := io.ReadAll(resp.Body)
	r.series = strings.Count(string(page), "\ndona_pool_")
	return err
}

// startTrafficWorkers returns the workers and their proxies, by worker ID, once all proxies are assigned.
func (s *site) startTrafficWorkers(pools controlplanev1.PoolAdminClient, addresses []string) (map[string]*worker.Worker, map[string][]string, error) {
	workers := map[string]*worker.Worker{}
	for i := range trafficWorkers {
		id := fmt.Sprint("w", i)
		w, err := s.startWorker(worker.Config{WorkerID: id, MarksRequests: true})
		if err != nil {
			return nil, nil, err
		}
		workers[id] = w
	}
	for i := range trafficUpstreams {
		if _, err := pools.ImportProxies(s.ctx, &controlplanev1.ImportProxiesRequest{Upstream: fmt.Sprint("u", i), List: strings.Join(addresses, "\n")}); err != nil {
			return nil, nil, err
		}
	}
	var owned map[string][]string
	err := retry(fleetPatience, time.Second, func(ctx context.Context) error {
		owned = map[string][]string{}
		for i := range trafficUpstreams {
			page, err := pools.ListProxies(ctx, &controlplanev1.ListProxiesRequest{Upstream: fmt.Sprint("u", i), PageSize: trafficAddresses})
			if err != nil {
				return err
			}
			for _, p := range page.Proxies {
				owned[p.OwnerWorkerId] = append(owned[p.OwnerWorkerId], p.Proxy.ProxyId)
			}
		}
		if len(owned[""]) > 0 || len(owned) < trafficWorkers {
			return fmt.Errorf("%d proxies are unassigned, and %d workers own some", len(owned[""]), len(owned))
		}
		return nil
	})
	return workers, owned, err
}

// startWorker runs a worker of the published pool until the site closes.
func (s *site) startWorker(config worker.Config) (*worker.Worker, error) {
	id, err := newFleetIdentity("bench/worker/" + config.WorkerID)
	if err != nil {
		return nil, err
	}
	config.Target, config.ClusterID, config.InstanceID = s.address, "bench", config.WorkerID+"-1"
	config.Credentials = credentials.NewTLS(identity.ClientTLS(id))
	w, err := worker.New(config)
	if err == nil {
		go func() { _ = w.Run(s.ctx) }() // a failure shows as a worker without proxies
	}
	return w, err
}

// generate reports one worker's share of the rate until ctx ends.
func (r *trafficRun) generate(ctx context.Context, w *worker.Worker, proxies []string) {
	random := rand.New(rand.NewPCG(rand.Uint64(), 0))
	sites, clients := rand.NewZipf(random, 1.1, 1, trafficSites-1), rand.NewZipf(random, 1.5, 1, trafficClients-1)
	begin, sent := time.Now(), 0
	for ; ctx.Err() == nil; time.Sleep(trafficTick) {
		now := time.Now()
		for due := int(now.Sub(begin).Seconds() * float64(r.rate) / trafficWorkers); sent < due; sent++ {
			site := r.outcomes.Add(1)
			if !r.crawl {
				site = sites.Uint64()
			}
			o := randomOutcome(random)
			o.At, o.ProxyID = now, proxies[random.IntN(len(proxies))]
			o.TargetHost = "www.site-" + strconv.FormatUint(site, 10) + ".example"
			o.Client = "crawler-" + strconv.FormatUint(clients.Uint64(), 10)
			if o.Request != controlplanev1.Outcome_REQUEST_UNSPECIFIED {
				r.requests.Add(1)
			}
			w.Report(o)
		}
	}
}

func randomOutcome(random *rand.Rand) worker.Outcome {
	o := worker.Outcome{
		Routing: "all", Stage: controlplanev1.Outcome_STAGE_RESPONSE_HEADERS, Latency: time.Duration(50+random.IntN(500)) * time.Millisecond,
	}
	switch n := random.IntN(10_000); {
	case n < 2:
		o.Class, o.Status = controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, http.StatusForbidden
		o.Verdict, o.EjectedFor, o.SiteBan = controlplanev1.Outcome_VERDICT_BANNED, 10*time.Minute, true
	case n < 12:
		o.Stage, o.Class = controlplanev1.Outcome_STAGE_DIAL, controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT
		o.Verdict = controlplanev1.Outcome_VERDICT_PROXY
	case n < 300:
		o.Class, o.Verdict = controlplanev1.ErrorClass_ERROR_CLASS_RESET, controlplanev1.Outcome_VERDICT_INCONCLUSIVE
	case n < 350:
		o.Stage, o.Verdict = controlplanev1.Outcome_STAGE_TUNNEL, controlplanev1.Outcome_VERDICT_INCONCLUSIVE
		o.NoAttempt, o.Request, o.BytesDown = true, controlplanev1.Outcome_REQUEST_FAILED, 200
	default:
		o.Success, o.Status, o.Request = true, http.StatusOK, controlplanev1.Outcome_REQUEST_SERVED
		o.BytesUp, o.BytesDown = 500, random.Int64N(100_000)
	}
	return o
}

// checkTotals waits for the workers' queues to empty, and compares the totals with what they reported.
func (r *trafficRun) checkTotals(conn *grpc.ClientConn, workers map[string]*worker.Worker) error {
	return retry(time.Minute, 500*time.Millisecond, func(ctx context.Context) error {
		var reported uint64
		r.dropped = 0
		for _, w := range workers {
			reported += w.Stats().Reported
			r.dropped += w.Stats().Dropped
		}
		if reported+r.dropped != r.outcomes.Load() {
			return fmt.Errorf("of %d outcomes, %d were delivered and %d dropped", r.outcomes.Load(), reported, r.dropped)
		}
		begin := time.Now()
		totals, err := controlplanev1.NewPoolTrafficClient(conn).GetTraffic(ctx, &controlplanev1.GetTrafficRequest{})
		r.readMS = float64(time.Since(begin).Microseconds()) / 1000
		if got := totals.GetTotal().GetRequests(); r.dropped == 0 && got != r.requests.Load() {
			return cmp.Or(err, fmt.Errorf("the totals have %d of %d requests", got, r.requests.Load()))
		}
		return err
	})
}
