package planner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/routing/spill"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	claimTTL   = 5 * time.Second // how long a dead host can block a compilation
	minRefresh = time.Second
	// skewDelay is the head start of hosts that run the plugin version which compiled
	// the current plan. Without it the plan would alternate between versions.
	skewDelay    = 3 * time.Second
	maxNoteCause = 200 // bytes
)

// records are the stored state of a scope. Both are derived data, so a corrupt record
// reads as empty.
type records struct {
	plan     *statev1.PlanState
	corrupt  bool // the plan record
	outdated bool // the plan, whatever its digests are
	planning *statev1.Planning
	nowMs    int64
}

func (p *planner) load(tx store.ReadTx, scope string) (records, error) {
	found, err := tx.GetMany(p.Source.Keys(scope))
	if err != nil {
		return records{}, err
	}
	r := records{plan: new(statev1.PlanState), planning: new(statev1.Planning), nowMs: tx.Now().UnixMilli()}
	if r.corrupt = proto.Unmarshal(found[0].Value, r.plan) != nil; r.corrupt {
		r.plan.Reset()
	}
	if proto.Unmarshal(found[1].Value, r.planning) != nil {
		r.planning.Reset()
	}
	return r, nil
}

// attempt brings one plan up to date. It returns when to check the scope again, or 0.
func (p *planner) attempt(ctx context.Context, scope string, h *history) time.Duration {
	again, err := p.update(ctx, scope, h)
	if err == nil {
		return again
	}
	if ctx.Err() == nil && !errors.Is(err, ErrStale) {
		p.Logger.Error("cannot update the plan; retrying", p.Kind, scope, "error", err)
	}
	return retryDelay
}

func (p *planner) update(ctx context.Context, scope string, h *history) (again time.Duration, err error) {
	var stored records
	if err := p.Store.View(ctx, func(tx store.ReadTx) (err error) {
		stored, err = p.load(tx, scope)
		return err
	}); err != nil {
		return 0, err
	}
	in, err := p.Source.Read(ctx, scope, stored.planning.RefreshMs != 0)
	if err != nil {
		return 0, err
	}
	h.strategy, h.candidates = in.Strategy, len(in.Candidates)
	h.notePlan(stored.plan.Plan)
	if h.candidates == 0 {
		return 0, nil
	}
	want := digests{plugin: p.pluginDigest(in.Strategy)}
	if want.input, err = in.digest(); err != nil {
		return 0, err
	}
	// The regions are not part of the digest. A plan that depends on them is refreshed, so only
	// gaining or losing its region plans has to cause a compilation.
	previous := stored.plan.Plan
	if regional := len(in.regionPlans(previous, previous)) > 0; regional != (len(previous.GetRegionPlans()) > 0) {
		stored.outdated = true
	}
	if compile, again := p.decide(stored, want, h); !compile {
		return again, nil
	}
	claim, err := p.claim(ctx, scope, stored.planning, claimTTL+time.Duration(h.candidates)*candidateDelay)
	if err != nil {
		return 0, err
	}

	seed := fnv.New64a() // the same on every host
	seed.Write([]byte(scope))
	plan, refresh, failure := p.Compiler.Compile(ctx, in.Strategy, in.Config, &pluginv1.CompileRequest{
		Scope: p.Kind + "/" + scope, Seed: seed.Sum64(), Candidates: in.Candidates, Previous: stored.plan.Plan,
		CallerZones: in.CallerZones, AllowedRegions: in.AllowedRegions,
	})
	if err := ctx.Err(); err != nil {
		return 0, err
	}
	if failure != nil {
		if !h.failed {
			p.Logger.Warn("the strategy returned no plan; keeping the last good one", p.Kind, scope, "strategy", in.Strategy, "error", failure)
		}
		h.failed = true
		next := fallback(previous, in.Strategy, failure)
		next.Plan.RegionPlans = in.regionPlans(next.Plan, previous)
		return failureDelay, p.save(ctx, scope, claim, next, nil, 0)
	}
	// If the plugin was replaced meanwhile, either version may have made the plan.
	if now := p.pluginDigest(in.Strategy); now != want.plugin && now != unknown && want.plugin != unknown {
		return 0, ErrStale
	}
	if refresh > 0 {
		refresh = max(refresh, minRefresh)
	}
	next := &statev1.PlanState{Plan: proto.CloneOf(plan), Strategy: in.Strategy, Note: "accepted from " + in.Strategy}
	next.Plan.Strategy, next.Plan.RegionPlans = in.Strategy, in.regionPlans(plan, previous)
	if len(next.Plan.RegionPlans) > 0 {
		soon := spill.Refresh(h.candidates)
		refresh = min(cmp.Or(refresh, soon), soon)
	}
	if err := p.save(ctx, scope, claim, next, want.encode(), refresh); err != nil {
		return 0, err
	}
	h.notePlan(next.Plan)
	h.verify(want)
	return refresh, nil
}

func (h *history) verify(d digests) {
	if d.plugin == unknown { // a plugin restart is not an upgrade
		d.plugin = h.verified.plugin
	}
	h.verified, h.failed, h.yielded = d, false, time.Time{}
}

// decide reports whether this host should compile now, and otherwise when to check again.
func (p *planner) decide(r records, want digests, h *history) (compile bool, again time.Duration) {
	n := r.planning
	until := func(ms int64) time.Duration { return time.Duration(max(ms-r.nowMs, 0)) * time.Millisecond }
	have := decodeDigests(n.Inputs)
	// A host replaces a plan from another plugin version once, when its own version
	// changes. Afterwards it accepts the other hosts' plans.
	skew := want.plugin != unknown && have.plugin != want.plugin
	upgraded := skew && h.verified.plugin != want.plugin
	restarted := n.Host == p.Host && n.Process != p.process
	sameInput := have.input == want.input && !r.outdated
	expired := n.RefreshMs != 0 && n.RefreshMs <= r.nowMs
	switch {
	case sameInput && !expired && !upgraded && !restarted && r.plan.Plan != nil:
		h.verify(want)
		return false, until(n.RefreshMs)
	case n.UntilMs > r.nowMs && n.Host != p.Host:
		h.yielded = time.Time{}
		return false, min(until(n.UntilMs), retryDelay)
	case skew && !upgraded && have.plugin != unknown && n.Host != p.Host:
		// The head start begins again whenever the other host makes progress.
		if h.yielded.IsZero() || !proto.Equal(n, h.yieldedTo) {
			h.yielded, h.yieldedTo = time.Now(), n
		}
		wait := skewDelay + time.Duration(h.candidates)*candidateDelay - time.Since(h.yielded)
		return wait <= 0, wait
	}
	return true, 0
}

// claim reserves the compilation, provided that the Planning record is still as read.
func (p *planner) claim(ctx context.Context, scope string, read *statev1.Planning, ttl time.Duration) (claim *statev1.Planning, err error) {
	_, key := p.Source.Keys(scope)
	err = p.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		r, err := p.load(tx, scope)
		if err != nil {
			return err
		}
		if claim = r.planning; !proto.Equal(claim, read) {
			return ErrStale
		}
		claim.Host, claim.Process, claim.UntilMs = p.Host, p.process, r.nowMs+ttl.Milliseconds()
		return store.Save(tx, key, claim)
	})
	return claim, err
}

// fallback keeps the strategy's last good plan, or uses round robin if it has none.
func fallback(previous *donav1.Plan, strategy string, failure error) *statev1.PlanState {
	cause := failure.Error()
	cause = strings.ToValidUTF8(cause[:min(len(cause), maxNoteCause)], "")
	if previous != nil && previous.Strategy == strategy {
		return &statev1.PlanState{Plan: proto.CloneOf(previous), Strategy: strategy, Note: fmt.Sprintf("last good plan of %s: %s", strategy, cause)}
	}
	return &statev1.PlanState{
		Plan: &donav1.Plan{Algorithm: donav1.Algorithm_ALGORITHM_ROUND_ROBIN}, Strategy: strategy,
		Note: fmt.Sprintf("fallback to round robin by lb_weight, no plan from %s: %s", strategy, cause),
	}
}

// save stores a plan and releases the claim, if this host still has it. Only a plan
// that differs from the previous one is published.
func (p *planner) save(ctx context.Context, scope string, claim *statev1.Planning, next *statev1.PlanState, inputs []byte, refresh time.Duration) error {
	planKey, planningKey := p.Source.Keys(scope)
	return p.Store.Update(ctx, store.Soft, func(tx store.Tx) error {
		r, err := p.load(tx, scope)
		if err != nil {
			return err
		}
		if !proto.Equal(r.planning, claim) {
			return ErrStale
		}
		r.planning.UntilMs, r.planning.RefreshMs, r.planning.Inputs = 0, 0, inputs
		if refresh > 0 {
			r.planning.RefreshMs = r.nowMs + refresh.Milliseconds()
		}
		if err := store.Save(tx, planningKey, r.planning); err != nil {
			return err
		}
		next.Plan.Generation = r.plan.Plan.GetGeneration()
		switch {
		case proto.Equal(r.plan, next):
			return nil
		case proto.Equal(r.plan.Plan, next.Plan): // only the note differs
			return store.Save(tx, planKey, next)
		}
		next.Plan.Generation++
		if err := store.Save(tx, planKey, next); err != nil {
			return err
		}
		return p.Source.Publish(tx, scope, r.plan.Plan, next.Plan, r.corrupt)
	})
}
