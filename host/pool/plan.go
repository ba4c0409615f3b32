package pool

import (
	"context"
	"slices"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"

	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/host/store"
)

// plan keeps the plan of every enabled routing up to date until ctx ends.
func (p *Pool) plan(ctx context.Context) {
	if p.o.Compiler == nil {
		return
	}
	config := store.WatchKeys(ctx, p.o.Store, configKey, func(key string) (string, bool) { return key, true })
	planner.Run(ctx, planner.Options{
		Store: p.o.Store, Source: &planSource{pool: p, config: config}, Compiler: p.o.Compiler, Changes: p.o.Store.Watch(ctx, "pool/"),
		Kind: "routing", Host: p.o.HostID, Interval: 250 * time.Millisecond, Logger: p.log,
	})
}

// planSource implements planner.Source.
type planSource struct {
	pool   *Pool
	config *store.Changes

	// As of the last poll.
	inForce *poolconfig.Config
	proxies stock
}

func (s *planSource) Poll(ctx context.Context) (map[string]planner.Change, error) {
	proxies, err := s.pool.inventory.read(ctx)
	if err != nil {
		return nil, err
	}
	config := s.inForce
	if written, all := s.config.Take(); all || len(written) > 0 {
		if config, err = s.pool.InForce(ctx); err != nil {
			s.config.Invalidate()
			return nil, err
		}
	}
	changes := map[string]planner.Change{}
	if config != s.inForce {
		for _, r := range routingsOf(s.inForce) {
			changes[r.Name] = planner.Removed
		}
	}
	changed := func(ref poolconfig.Ref) bool { // the inventory replaces a list that changes
		a, b := s.proxies[ref.Name], proxies[ref.Name]
		return len(a) != len(b) || len(a) > 0 && &a[0] != &b[0]
	}
	for _, r := range routingsOf(config) {
		if r.Enabled && (config != s.inForce || slices.ContainsFunc(r.Upstreams, changed)) {
			changes[r.Name] = planner.Changed
		}
	}
	s.inForce, s.proxies = config, proxies
	return changes, nil
}

func routingsOf(c *poolconfig.Config) []poolconfig.Routing {
	if c == nil {
		return nil
	}
	return c.Routings
}

func (s *planSource) Read(ctx context.Context, routing string, _ bool) (in planner.Input, err error) {
	var have *published
	var loads map[string]proxyLoad
	var now int64
	if err := s.pool.o.Store.View(ctx, func(tx store.ReadTx) (err error) {
		now = tx.Now().UnixMilli()
		if have, err = s.pool.lookUp(tx); err == nil {
			loads, err = proxyLoads(tx)
		}
		return err
	}); err != nil || have == nil {
		return in, err
	}
	at := slices.IndexFunc(have.config.Routings, func(r poolconfig.Routing) bool { return r.Name == routing && r.Enabled })
	if at < 0 {
		return in, nil
	}
	r := &have.config.Routings[at]
	proxies, err := s.pool.inventory.read(ctx)
	if err != nil {
		return in, err
	}
	for _, ref := range r.Upstreams {
		u, ok := have.config.Upstream(ref.Name)
		if !ok || !u.Enabled {
			continue
		}
		for _, proxy := range proxies[u.Name] {
			if usable(proxy, now) {
				in.Candidates = append(in.Candidates, loads[proxy.Id].fill(&pluginv1.Candidate{
					Id: proxy.Id, Group: u.Name, Labels: mergeLabels(u.Labels, proxy.Labels), Priority: ref.Priority,
					Weight: max(u.CapacityPerProxy, 1), Capacity: u.CapacityPerProxy,
				}))
			}
		}
	}
	in.Strategy = r.Strategy
	in.Config, err = asStruct(r.StrategyConfig)
	return in, err
}

func (s *planSource) Keys(routing string) (plan, planning string) {
	return planKey(routing), planningKey(routing)
}

// Publish has nothing to add: worker streams watch the plan records.
func (s *planSource) Publish(store.Tx, string, *donav1.Plan, *donav1.Plan, bool) error { return nil }
