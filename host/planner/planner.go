// Package planner keeps the load-balancing plans of services and routings up to date.
// host/service and host/pool each supply a [Source]; the planner decides when to call the
// strategy plugin.
//
// A slow or failed plugin leaves the last good plan in force and delays no snapshot. Hosts
// that share a store claim each compilation, so that only one of them runs it.
package planner

import (
	"context"
	"crypto/rand"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/hashicorp/go-hclog"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/polling"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

// A Compiler calls a strategy plugin and validates its plan.
type Compiler interface {
	// Compile returns the plan and when to refresh it; 0 means only on a change.
	Compile(ctx context.Context, strategy string, config *structpb.Struct, req *pluginv1.CompileRequest) (*donav1.Plan, time.Duration, error)
}

// Versioned is a Compiler whose plugins can be upgraded while the host runs.
type Versioned interface {
	// Version identifies the running plugin. It is empty while none is running.
	Version(strategy string) string
}

// Change describes what happened to a scope, which is a service or a routing.
type Change int

const (
	Changed    Change = iota // the strategy or the candidates may differ
	Reweighted               // the strategy and the set of candidates are the same
	Removed
)

// Input is what a plan is compiled from.
type Input struct {
	Strategy   string
	Config     *structpb.Struct
	Candidates []*pluginv1.Candidate // none: the scope needs no plan

	// Like load, these reach the plugin with the next compilation and do not cause one.
	CallerZones    map[string]uint64
	AllowedRegions []string

	Locality *Locality // nil: callers do not prefer their region
}

// A Source is one plane's side of planning. All methods but Poll may be called
// concurrently.
type Source interface {
	// Poll returns the scopes that changed since its last successful call.
	Poll(ctx context.Context) (map[string]Change, error)
	// Read returns a scope's input. Load figures may be cached unless freshLoad is set.
	Read(ctx context.Context, scope string, freshLoad bool) (Input, error)
	// Keys returns the keys of a scope's PlanState and Planning records.
	Keys(scope string) (plan, planning string)
	// Publish is called in the transaction that replaces a plan. corrupt means that
	// the previous record was unreadable.
	Publish(tx store.Tx, scope string, previous, next *donav1.Plan, corrupt bool) error
}

// ErrStale means that a scope changed or was claimed since its input was read.
var ErrStale = errors.New("the plan's input is out of date")

// ErrUnusable means that a strategy accepts its settings, but returns an invalid plan with them.
var ErrUnusable = errors.New("the strategy's plan is invalid")

// Options configure Run.
type Options struct {
	Store    store.Store
	Source   Source
	Compiler Compiler
	Kind     string          // "service" or "routing"; prefixes the scope that plugins see
	Host     string          // identifies this host in claims
	Interval time.Duration   // between polls
	Changes  <-chan struct{} // receives when Poll may find a change, which allows fewer polls; may be nil
	Retry    <-chan struct{} // retries failed compilations early; may be nil
	Logger   hclog.Logger
}

const (
	concurrency = 8
	retryDelay  = time.Second
	// failureDelay exceeds retryDelay so that a host with a working plugin gets a turn.
	failureDelay = 1600 * time.Millisecond
	// reweighDelay spaces the compilations that weight changes cause, as in slow start.
	// It applies only to plans without weights, for which clients use the endpoints' own.
	reweighDelay = 10 * time.Second
	// candidateDelay spaces the compilations of a large scope. A plugin receives every
	// candidate, so this keeps the CPU share under churn independent of the scope's size.
	candidateDelay = 100 * time.Microsecond
	// genericDelay replaces candidateDelay, up to reweighDelay in total, for a plan that
	// names no candidate or group. Clients apply such a plan to new endpoints as it is.
	genericDelay = time.Millisecond
)

// scope is the schedule of one service or routing.
type scope struct {
	name      string
	history   history
	running   bool
	started   time.Time // of the last attempt
	notBefore time.Time
}

// history is what one attempt passes on to the next.
type history struct {
	strategy   string
	candidates int
	weighted   bool              // the plan has weights, or is not known
	generic    bool              // the plan has no weights, tiers, zone plans or region plans
	failed     bool              // the plugin returned no plan
	verified   digests           // with which the plan was last compiled here or found current
	yielded    time.Time         // when a compilation was left to a host with another plugin version
	yieldedTo  *statev1.Planning // the record at that time
}

func (h *history) notePlan(plan *donav1.Plan) {
	h.weighted = plan == nil || len(plan.Weights) > 0 || len(plan.GroupWeights) > 0 ||
		slices.ContainsFunc(plan.ZonePlans, func(z *donav1.ZonePlan) bool { return len(z.Weights) > 0 })
	h.generic = !h.weighted && len(plan.GroupTiers)+len(plan.ZonePlans)+len(plan.RegionPlans) == 0
}

// spacing is the minimum time between two compilations.
func (h *history) spacing() time.Duration {
	n := time.Duration(h.candidates)
	if h.generic && !h.failed {
		return max(n*candidateDelay, min(n*genericDelay, reweighDelay))
	}
	return n * candidateDelay
}

type result struct {
	scope   *scope
	history history
	again   time.Duration // 0: wait for a change
}

// planner's maps and scopes belong to the goroutine of Run.
type planner struct {
	Options
	process string
	pace    polling.Poller
	scopes  map[string]*scope
	due     map[*scope]time.Time
}

// Run plans until ctx ends, and waits for the compilations in flight.
func Run(ctx context.Context, o Options) {
	p := &planner{Options: o, process: rand.Text(), scopes: map[string]*scope{}, due: map[*scope]time.Time{}}
	p.pace = polling.Poller{Interval: o.Interval, Changes: o.Changes}
	var attempts sync.WaitGroup
	defer attempts.Wait()
	poll, upgrades := time.NewTicker(o.Interval), time.NewTicker(time.Second)
	defer poll.Stop()
	defer upgrades.Stop()
	results := make(chan result, concurrency)
	poll.Reset(p.poll(ctx))
	for running := 0; ; {
		for _, s := range p.takeDue(concurrency - running) {
			running++
			r := result{scope: s, history: s.history}
			attempts.Go(func() {
				r.again = p.attempt(ctx, s.name, &r.history)
				results <- r
			})
		}
		if len(p.due) > 0 && p.pace.Resting() != nil { // polls also start the scopes that become due
			poll.Reset(p.pace.Wake())
		}
		select {
		case <-ctx.Done():
			return
		case r := <-results:
			running--
			p.finish(r)
		case <-poll.C:
			poll.Reset(p.poll(ctx))
		case <-p.pace.Resting():
			poll.Reset(p.pace.Wake())
		case <-upgrades.C:
			p.detectUpgrades()
		case <-o.Retry:
			for s := range p.due {
				if s.history.failed {
					p.schedule(s, time.Now())
				}
			}
		}
	}
}

// poll schedules the scopes that changed and returns when to poll again.
func (p *planner) poll(ctx context.Context) time.Duration {
	changes, err := p.Source.Poll(ctx)
	if err != nil {
		if ctx.Err() == nil {
			p.Logger.Error("cannot read changes for planning; retrying", "error", err)
		}
		p.pace.Wake() // so that no notification shortens the delay
		return retryDelay
	}
	for name, change := range changes {
		s := p.scopes[name]
		if s == nil {
			s = &scope{name: name}
			p.scopes[name] = s
		}
		switch {
		case change == Removed:
			delete(p.scopes, name)
			delete(p.due, s)
		case change == Reweighted && !s.running && !s.history.weighted:
			p.schedule(s, s.started.Add(reweighDelay))
		default:
			p.schedule(s, time.Now())
		}
	}
	return p.pace.Polled()
}

// schedule makes a scope due no later than at.
func (p *planner) schedule(s *scope, at time.Time) {
	if current, ok := p.due[s]; !ok || at.Before(current) {
		p.due[s] = at
	}
}

func (p *planner) takeDue(limit int) (taken []*scope) {
	now := time.Now()
	for s, at := range p.due {
		if len(taken) == limit {
			break
		}
		if !s.running && !at.After(now) && !s.notBefore.After(now) {
			delete(p.due, s)
			s.running, s.started = true, now
			taken = append(taken, s)
		}
	}
	return taken
}

func (p *planner) finish(r result) {
	s := r.scope
	s.running, s.history = false, r.history
	s.notBefore = s.started.Add(max(p.Interval/2, s.history.spacing()))
	if r.again > 0 && p.scopes[s.name] == s {
		p.schedule(s, time.Now().Add(r.again))
	}
}

// detectUpgrades schedules the scopes that were last verified with another version of
// their strategy. It does not read the store.
func (p *planner) detectUpgrades() {
	running := map[string]digest{}
	for _, s := range p.scopes {
		h := &s.history
		if h.candidates == 0 || h.failed || s.running {
			continue
		}
		plugin, ok := running[h.strategy]
		if !ok {
			plugin = p.pluginDigest(h.strategy)
			running[h.strategy] = plugin
		}
		if plugin != unknown && plugin != h.verified.plugin {
			p.schedule(s, time.Now())
		}
	}
}
