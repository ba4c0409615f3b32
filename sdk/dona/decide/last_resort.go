package decide

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/routing/plan"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	unhealthy   = donav1.LastResortEndpoint_CAUSE_UNHEALTHY
	terminating = donav1.LastResortEndpoint_CAUSE_TERMINATING
	silent      = donav1.LastResortEndpoint_CAUSE_SILENT

	// failingAfter consecutive failures make the last resort pass over an endpoint.
	failingAfter = 5
	// A failing silent endpoint gets one call per interval, to find out whether it has
	// recovered: trialInterval while another endpoint works, otherwise lastTrialInterval.
	trialInterval     = 10 * time.Second
	lastTrialInterval = time.Second
)

// resort is one step of the last resort: a set of equally preferred endpoints.
type resort struct {
	*pool
	kind Kind
	what string // for traces

	// overflow is set for unhealthy endpoints that silent ones follow. Their calls in
	// flight count as failures, so that a frozen endpoint does not collect every request.
	overflow bool
}

// role is a variant's place in the split, in order of preference.
type role int

const (
	roleWeighted role = iota
	roleStandby
	roleCanary
	roleOther
	roleNone // it must not be used
)

func (p *Program) role(i int32) role {
	v := &p.variants[i]
	at := slices.IndexFunc(p.weights, func(w weight) bool { return w.variant == i })
	switch {
	case v.quarantined:
	case v.name == p.resort.GetCanary():
		return roleCanary
	case len(p.weights) == 0, at >= 0 && p.weights[at].weight > 0:
		return roleWeighted
	case at >= 0 && p.weights[at].standby:
		return roleStandby
	case at < 0 && slices.Contains(p.resort.GetVariants(), v.name):
		return roleOther
	}
	return roleNone
}

// lastResortEndpoints adds the endpoints that are only a last resort, or marks them if the
// host has listed them for clients that ignore last_resort.
func (c *compiler) lastResortEndpoints(loads *plan.Loads) {
	for _, r := range c.p.resort.GetEndpoints() {
		key, cause := r.GetEndpoint().GetId(), r.GetCause()
		if key == "" || cause != unhealthy && cause != terminating && cause != silent {
			continue
		}
		if cause == silent { // a refused connection applies to this silence only
			key = fmt.Sprintf("%s/%d", key, max(r.GetSilentUnixMs(), r.GetConfirmedUnixMs()))
		}
		at, listed := c.ids[key]
		if !listed {
			at = c.addEndpoint(r.GetEndpoint(), key, loads)
		}
		c.p.details[at].weight, c.p.details[at].cause = 0, cause
	}
}

// lastResortRoutes marks the variants outside the split, and keeps their streams open
// while the split cannot serve.
func (c *compiler) lastResortRoutes() {
	p := c.p
	for _, name := range p.resort.GetVariants() {
		if i := c.variant(name); i >= 0 && p.role(i) == roleOther && !p.routed[name] {
			p.variants[i].unselected, p.routed[name] = true, len(p.base.fallbacks) == 0
		}
	}
}

// keepsShare reports whether a variant without eligible endpoints still gets its share of
// the split. Otherwise a canary would get all traffic because stable's heartbeats are lost.
func (p *Program) keepsShare(variant int32, spare []int32) bool {
	return p.isStable(variant) && slices.ContainsFunc(spare, func(i int32) bool { return p.details[i].variant == variant })
}

// isStable reports whether a variant has weight beside the canary of a rollout. Its last resort
// then comes before the canary.
func (p *Program) isStable(variant int32) bool {
	return p.resort.GetCanary() != "" && variant >= 0 && p.role(variant) == roleWeighted
}

// evenPlan returns the plan without its weights and zones, for endpoints that those leave out.
func (p *Program) evenPlan() *donav1.Plan {
	if p.plan == nil {
		return nil
	}
	return &donav1.Plan{Algorithm: p.plan.Algorithm, Hash: p.plan.Hash, Choices: p.plan.Choices, MaxLoadPercent: p.plan.MaxLoadPercent}
}

// mayServe reports whether a variant is part of the split. A canary is not until it has a share or
// is on standby.
func (p *Program) mayServe(variant int32) bool {
	return slices.ContainsFunc(p.weights, func(w weight) bool { return w.variant == variant && (w.weight > 0 || w.standby) })
}

// excludedSteps returns one step for each role that has endpoints without a share in the plan.
func (p *Program) excludedSteps(v *View, roles []role) (steps []resort) {
	for _, r := range roles {
		members := slices.DeleteFunc(slices.Clone(v.excluded), func(i int32) bool {
			variant := p.details[i].variant
			return p.role(variant) != r || r == roleCanary && !p.mayServe(variant)
		})
		if len(members) > 0 {
			steps = append(steps, resort{pool: p.newPool(p.evenPlan(), members), kind: KindLastResort, what: "endpoints to which the strategy gives no traffic"})
		}
	}
	return steps
}

// addResorts orders what may serve a request without an eligible endpoint.
func (p *Program) addResorts(v *View, spare []int32) {
	if p.resort == nil {
		return
	}
	addEligible := func(variant int32, kind Kind, what string) {
		if variant >= 0 && v.pools[variant] != nil {
			v.resorts = append(v.resorts, resort{pool: v.pools[variant], kind: kind, what: what + p.variants[variant].name})
		}
	}
	spareSteps := func(isSilent bool, what string, roles []role) (steps []resort) {
		for _, r := range roles {
			members := slices.DeleteFunc(slices.Clone(spare), func(i int32) bool {
				return p.role(p.details[i].variant) != r || (p.details[i].cause == silent) != isSilent
			})
			if len(members) > 0 {
				steps = append(steps, resort{pool: p.newPool(p.evenPlan(), members), kind: KindLastResort, what: what})
			}
		}
		return steps
	}
	addSpare := func(roles ...role) {
		first, then := spareSteps(false, "unhealthy or terminating endpoints", roles), spareSteps(true, "silent endpoints", roles)
		for i := range first {
			first[i].overflow = len(then) > 0
		}
		v.resorts = slices.Concat(v.resorts, p.excludedSteps(v, roles), first, then)
	}
	canary := int32(-1)
	for _, variant := range v.fallbacks {
		if p.role(variant) == roleCanary {
			canary = variant
		} else {
			addEligible(variant, KindWeight, "variant ")
		}
	}
	rest := []role{roleWeighted, roleStandby, roleOther}
	if p.resort.GetCanary() != "" {
		before := len(v.resorts)
		addSpare(roleWeighted, roleStandby)
		if len(v.resorts) > before {
			v.fallbacks = slices.DeleteFunc(v.fallbacks, func(variant int32) bool { return variant == canary })
		}
		addEligible(canary, KindWeight, "canary ")
		rest = []role{roleCanary, roleOther}
	}
	for _, name := range p.resort.GetVariants() {
		if i := int32(slices.IndexFunc(p.variants, func(x variant) bool { return x.name == name })); i >= 0 && p.role(i) == roleOther {
			addEligible(i, KindLastResort, "unweighted variant ")
		}
	}
	addSpare(rest...)
}

// lastResort picks the most preferred endpoint that is not failing this client's calls.
// If all are failing, it picks any. Without one, the result is the given refusal.
func (p *Program) lastResort(req *Request, res *Result, otherwise refusal, trace *Trace) {
	resorts := res.View.resorts
	for i := range resorts {
		if p.pickResort(&resorts[i], req, res, false, trace) {
			return
		}
	}
	for i, start := 0, int(rand.Int32()>>1); i < len(resorts); i++ {
		if p.pickResort(&resorts[(start+i)%len(resorts)], req, res, true, trace) {
			return
		}
	}
	res.Kind, res.Err = otherwise.kind, otherwise.err
}

func (p *Program) pickResort(from *resort, req *Request, res *Result, allowFailing bool, trace *Trace) bool {
	key := p.hashKey(req)
	first, load := from.picker.Choose(key, req.Tried)
	if load == nil {
		return false
	}
	for n := range from.members {
		i := from.members[(first+n)%len(from.members)]
		if slices.Contains(req.Tried, p.endpoints[i].ID) || !from.admits(&p.details[i], allowFailing) {
			continue
		}
		res.Endpoint, res.Load, res.Kind, res.Reason = i, p.details[i].load, from.kind, donav1.Reason_REASON_DEFAULT
		if trace != nil {
			trace.add("last resort", "uses "+from.what)
			trace.picked(p, from.pool, key, i)
		}
		return true
	}
	return false
}

func (r *resort) admits(d *detail, allowFailing bool) bool {
	failures := d.load.Failures()
	if r.overflow {
		failures += d.load.InFlight()
	}
	switch {
	case d.load.Retired():
		return false
	case failures < failingAfter:
		return true
	case d.cause != silent:
		return allowFailing
	case allowFailing:
		return d.load.Trial(lastTrialInterval)
	}
	return d.load.Trial(trialInterval)
}

// LastResort reports whether only the last resort picks an endpoint.
func (p *Program) LastResort(i int32) bool {
	d := &p.details[i]
	withoutShare := d.excluded && !d.zoneShare
	return d.cause != 0 || withoutShare || p.variants[d.variant].unselected
}

// Unlisted returns the number of endpoints that are only a last resort. Their indexes
// follow those of the listed endpoints.
func (p *Program) Unlisted() int { return len(p.endpoints) - p.listed }

// Unreachable notes that a connection to an endpoint failed. The last resort then prefers
// other endpoints, and never again uses a silent one that refused the connection.
func (p *Program) Unreachable(i int32, refused bool) {
	d := &p.details[i]
	if d.cause == 0 {
		return
	}
	if d.cause == silent && refused {
		d.load.Retire()
	}
	for range failingAfter {
		d.load.AddFailure()
	}
	d.load.Trial(0) // starts the interval
}
