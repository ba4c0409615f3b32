package pool

import (
	"context"
	"math"
	"sync"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/corruption"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	// trafficPeriod is how long a host adds up a worker's outcomes before it stores the
	// sums, which any host may need for a plan. They are used for trafficTTL.
	trafficPeriod = 10 * time.Second
	trafficTTL    = 30 * time.Second
	// These two keep a worker's record below the store's size limit.
	maxTrafficProxies = 20_000
	maxTrafficID      = 128
)

func trafficKey(worker string) string { return "pool/traffic/" + worker }

// trafficBuffer holds the sums of the current period by worker.
type trafficBuffer struct {
	mu      sync.Mutex
	workers map[string]*statev1.WorkerTraffic
}

// add counts the attempts that reached or should have reached a proxy. The end of a
// tunnel is not another attempt.
func (b *trafficBuffer) add(worker string, outcomes []*controlplanev1.Outcome) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.workers == nil {
		b.workers = map[string]*statev1.WorkerTraffic{}
	}
	if b.workers[worker] == nil {
		b.workers[worker] = &statev1.WorkerTraffic{Proxies: map[string]*statev1.ProxyTraffic{}}
	}
	proxies := b.workers[worker].Proxies
	for _, o := range outcomes {
		if o.Stage == controlplanev1.Outcome_STAGE_TUNNEL || len(o.ProxyId) > maxTrafficID ||
			o.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_CANCELED || o.ErrorClass == controlplanev1.ErrorClass_ERROR_CLASS_POLICY {
			continue
		}
		sum := proxies[o.ProxyId]
		if sum == nil {
			if len(proxies) == maxTrafficProxies {
				continue
			}
			sum = new(statev1.ProxyTraffic)
			proxies[o.ProxyId] = sum
		}
		if sum.Attempts++; o.Success {
			sum.LatencyMs += uint64(o.LatencyMs)
		} else {
			sum.Failures++
		}
	}
}

// storeTraffic ends a period every trafficPeriod until ctx ends.
func (p *Pool) storeTraffic(ctx context.Context) {
	for {
		select {
		case <-ctx.Done():
			return
		case <-time.After(trafficPeriod):
		}
		p.traffic.mu.Lock()
		workers := p.traffic.workers
		p.traffic.workers = nil
		p.traffic.mu.Unlock()
		for worker, traffic := range workers {
			if err := p.o.Store.Update(store.WithPriority(ctx, store.Bulk), store.Soft, func(tx store.Tx) error {
				if record, err := tx.Get(workerKey(worker)); err != nil || !record.Exists() {
					return err
				}
				traffic.EndedMs = tx.Now().UnixMilli()
				return store.Save(tx, trafficKey(worker), traffic)
			}); err != nil {
				p.log.Debug("cannot store a worker's traffic statistics", "worker", worker, "error", err)
			}
		}
	}
}

// proxyLoad is what all workers have reported about a proxy.
type proxyLoad struct {
	active                        uint32
	attempts, failures, latencyMs uint64
}

// proxyLoads returns the load by proxy ID.
func proxyLoads(tx store.ReadTx) (map[string]proxyLoad, error) {
	crews, err := loadCrews(tx)
	if err != nil {
		return nil, err
	}
	var keys []string
	for _, c := range crews {
		keys = append(keys, trafficKey(c.id))
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return nil, err
	}
	loads := map[string]proxyLoad{}
	for _, c := range crews {
		for _, counter := range ownership.Counters(c.runtime) {
			l := loads[counter.ProxyID]
			l.active += counter.Active
			loads[counter.ProxyID] = l
		}
		var traffic statev1.WorkerTraffic
		if err := corruption.LoadOrEmpty(tx, trafficKey(c.id), &traffic); err != nil {
			return nil, err
		}
		if tx.Now().Sub(time.UnixMilli(traffic.EndedMs)) > trafficTTL {
			continue
		}
		for id, t := range traffic.Proxies {
			l := loads[id]
			loads[id] = proxyLoad{l.active, l.attempts + t.Attempts, l.failures + t.Failures, l.latencyMs + t.LatencyMs}
		}
	}
	return loads, nil
}

// fill sets a candidate's load, and leaves unset what was not reported.
func (l proxyLoad) fill(c *pluginv1.Candidate) *pluginv1.Candidate {
	c.Active, c.Requests = l.active, uint32(min(l.attempts, math.MaxUint32))
	if c.Capacity > 0 {
		c.Utilization = min(float64(l.active)/float64(c.Capacity), 1)
	}
	if l.attempts > 0 {
		c.ErrorRate = float64(l.failures) / float64(l.attempts)
	}
	if l.attempts > l.failures {
		c.Latency = durationpb.New(time.Duration(float64(l.latencyMs) / float64(l.attempts-l.failures) * float64(time.Millisecond)))
	}
	return c
}
