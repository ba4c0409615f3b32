package service

import (
	"cmp"
	"context"
	"math"
	"strings"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/planner"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service/internal/stored"
	"github.com/dodona-project/dodona/host/store"
)

// A Compiler calls a strategy plugin and validates its plan.
type Compiler interface {
	// Compile returns the plan and when to ask again (0 = on change only).
	Compile(ctx context.Context, strategy string, config *structpb.Struct, req *pluginv1.CompileRequest) (*donav1.Plan, time.Duration, error)
	// Changed receives after a strategy plugin became ready or went away.
	Changed() <-chan struct{}
}

// Planner keeps every service's plan up to date in the background. Several may run
// over one store; each plan is compiled by one of them.
type Planner struct {
	plane    *Plane
	compiler Compiler
	log      hclog.Logger
}

// NewPlanner returns a planner; Run makes it work.
func NewPlanner(plane *Plane, compiler Compiler, log hclog.Logger) *Planner {
	return &Planner{plane: plane, compiler: compiler, log: log}
}

// Run plans until ctx ends and waits for the compilations in flight.
func (p *Planner) Run(ctx context.Context) error {
	regionChanges := store.WatchKeys(ctx, p.plane.store, regions.Key, func(key string) (string, bool) { return key, key == regions.Key })
	planner.Run(ctx, planner.Options{
		Store: p.plane.store, Source: &planSource{plane: p.plane, changes: p.plane.WatchScopes(ctx), regions: regionChanges, seen: map[string]planStamp{}},
		Compiler: p.compiler, Retry: p.compiler.Changed(), Changes: p.plane.store.Watch(ctx, "svc/"),
		Kind: "service", Host: p.plane.host, Interval: 100 * time.Millisecond, Logger: p.log,
	})
	return nil
}

// WatchScopes collects the services whose snapshot version changes.
func (p *Plane) WatchScopes(ctx context.Context) *store.Changes {
	const prefix = "svc/"
	return store.WatchKeys(ctx, p.store, prefix, func(key string) (string, bool) {
		service, record, _ := strings.Cut(key[len(prefix):], "/")
		return service, record == "head"
	})
}

// planSource implements planner.Source.
type planSource struct {
	plane   *Plane
	changes *store.Changes
	regions *store.Changes
	seen    map[string]planStamp
	loads   cache[loadSample]
}

// planStamp classifies a change without reading any endpoint.
type planStamp struct {
	version uint64 // of the head; 0 if the service does not exist
	shape   planShape
}

// planShape is unaffected by a weight change, which rewrites the head with the same
// content.
type planShape struct {
	head                     string
	policy, removed, regions uint64
}

func (s *planSource) Poll(ctx context.Context) (map[string]planner.Change, error) {
	services, all := s.changes.Take()
	if changed, lost := s.regions.Take(); lost || len(changed) > 0 {
		all = true
	}
	if !all && len(services) == 0 {
		return nil, nil
	}
	var stamps map[string]planStamp
	if err := s.plane.store.View(ctx, func(tx store.ReadTx) (err error) {
		if all {
			if services, err = indexMembers(tx, servicesIndex); err != nil {
				return err
			}
		}
		stamps, err = readStamps(tx, services)
		return err
	}); err != nil {
		s.changes.Invalidate()
		return nil, err
	}
	if all {
		for service := range s.seen {
			if _, listed := stamps[service]; !listed {
				stamps[service] = planStamp{}
			}
		}
	}
	changes := map[string]planner.Change{}
	for service, stamp := range stamps {
		previous := s.seen[service]
		s.seen[service] = stamp
		switch {
		case stamp.version == 0:
			changes[service] = planner.Removed
			delete(s.seen, service)
			s.loads.drop(service)
			s.plane.endpoints.drop(service)
		case stamp.shape != previous.shape:
			changes[service] = planner.Changed
		case stamp.version != previous.version:
			changes[service] = planner.Reweighted
		}
	}
	return changes, nil
}

func readStamps(tx store.ReadTx, services []string) (map[string]planStamp, error) {
	var keys []string
	for _, service := range services {
		keys = append(keys, headKey(service), policyKey(service), removedKey(service))
	}
	records, err := tx.GetMany(append(keys, regions.Key)...)
	if err != nil {
		return nil, err
	}
	stamps := make(map[string]planStamp, len(services))
	for i, service := range services {
		head, policy, removed := records[3*i], records[3*i+1], records[3*i+2]
		stamps[service] = planStamp{head.Version, planShape{string(head.Value), policy.Version, removed.Version, records[len(keys)].Version}}
	}
	return stamps, nil
}

func (s *planSource) Read(ctx context.Context, service string, freshLoad bool) (in planner.Input, err error) {
	err = s.plane.store.View(ctx, func(tx store.ReadTx) error {
		if _, err := tx.GetMany(policyKey(service), headKey(service), zonesKey(service), regions.Key); err != nil {
			return err
		}
		policy, err := s.plane.Policy(tx, service)
		if err != nil {
			return err
		}
		endpoints, err := s.plane.endpointStates(tx, service)
		if err != nil {
			return err
		}
		loads, err := s.readLoads(tx, service, endpoints, freshLoad)
		if err != nil {
			return err
		}
		in = planner.Input{Strategy: cmp.Or(policy.Strategy, DefaultStrategy), Config: policy.StrategyConfig,
			AllowedRegions: policy.GetResidency().GetAllowedRegions()}
		zones, callerRegions, err := callerZones(tx, service)
		if err != nil {
			return err
		}
		in.CallerZones = zones
		in.Locality, err = locality(tx, policy, callerRegions)
		if err != nil {
			return err
		}
		for _, e := range endpoints {
			if stored.Live(e.message) {
				in.Candidates = append(in.Candidates, candidate(e.id, e.message, loads[e.id], tx.Now()))
			}
		}
		return nil
	})
	return in, err
}

// endpointLoad is what heartbeats and client reports show of an endpoint.
type endpointLoad struct {
	inFlight    float64 // from heartbeats, or else the average of the reported calls
	utilization float64
	calls       recent
}

type loadSample struct {
	taken time.Time
	byID  map[string]endpointLoad
}

// readLoads returns the endpoints' load. Unless fresh is set, a large service's figures
// are reused for cacheTTL and only new endpoints are read.
func (s *planSource) readLoads(tx store.ReadTx, service string, endpoints []*endpointItem, fresh bool) (map[string]endpointLoad, error) {
	cached := s.loads.get(service)
	if fresh || tx.Now().Sub(cached.taken) >= cacheTTL {
		cached = loadSample{taken: tx.Now()}
	}
	loads := make(map[string]endpointLoad, len(endpoints))
	var missing, keys []string
	for _, e := range endpoints {
		if load, ok := cached.byID[e.id]; ok {
			loads[e.id] = load
			continue
		}
		missing = append(missing, e.id)
		keys = append(keys, leaseKey(service, e.id), callsKey(service, e.id))
	}
	if _, err := tx.GetMany(keys...); err != nil {
		return nil, err
	}
	for _, id := range missing {
		var lease statev1.Lease
		if _, err := stored.LoadDerived(tx, leaseKey(service, id), &lease); err != nil {
			return nil, err
		}
		var calls statev1.EndpointCalls
		if _, err := stored.LoadDerived(tx, callsKey(service, id), &calls); err != nil {
			return nil, err
		}
		load := endpointLoad{float64(lease.InFlight), lease.Utilization, recentCalls(&calls, tx.Now())}
		if lease.InFlight == 0 && load.calls.requests > 0 { // Little's law
			load.inFlight = float64(load.calls.requests) * load.calls.latency.Seconds() / windowLength(&calls, tx.Now()).Seconds()
		}
		loads[id] = load
	}
	s.loads.put(service, len(loads), loadSample{cached.taken, loads})
	return loads, nil
}

// windowLength returns the time that an endpoint's recent calls cover. It is at least one
// slot, so that a single batch does not look like a burst.
func windowLength(calls *statev1.EndpointCalls, now time.Time) time.Duration {
	oldest := len(calls.Requests) - 1
	for oldest > 0 && calls.Requests[oldest] == 0 {
		oldest--
	}
	return max(now.Sub(time.UnixMilli((calls.Slot-int64(oldest))*callSlot.Milliseconds())), callSlot)
}

// candidate describes an endpoint to a strategy. Endpoints have no configured priority.
func candidate(id string, ep *statev1.EndpointState, load endpointLoad, now time.Time) *pluginv1.Candidate {
	c := &pluginv1.Candidate{
		Id: id, Group: ep.Endpoint.Zone, Region: ep.Endpoint.Region, Variant: ep.Endpoint.Variant, Labels: ep.Labels,
		Weight: max(ep.Endpoint.LbWeight, 1), Capacity: ep.Capacity,
		Active: uint32(min(math.Round(load.inFlight), math.MaxUint32)), Utilization: min(load.utilization, 1),
		Requests: uint32(min(load.calls.requests, math.MaxUint32)),
		Age:      durationpb.New(max(now.Sub(time.UnixMilli(ep.RegisteredMs)), 0)),
	}
	if c.Utilization == 0 && c.Capacity > 0 {
		c.Utilization = min(load.inFlight/float64(c.Capacity), 1)
	}
	if load.calls.requests > 0 {
		c.ErrorRate = float64(load.calls.errs) / float64(load.calls.requests)
	}
	if load.calls.latency > 0 {
		c.Latency = durationpb.New(load.calls.latency)
	}
	return c
}

func (s *planSource) Keys(service string) (plan, planning string) {
	return planKey(service), planningKey(service)
}

func (s *planSource) Publish(tx store.Tx, service string, previous, next *donav1.Plan, corrupt bool) error {
	if exists, err := s.plane.Exists(tx, service); err != nil || !exists {
		return cmp.Or(err, planner.ErrStale) // a plan must not recreate a deleted service
	}
	return s.plane.touch(tx, service, change{bytes: itemBytes(next) - itemBytes(previous), recount: corrupt})
}
