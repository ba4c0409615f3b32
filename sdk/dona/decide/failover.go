package decide

import (
	"slices"

	"github.com/dodona-project/dodona/internal/routing/plan"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Failover picks an untried endpoint after an attempt on variant from has failed.
// It tries that variant, then the others with weight, then the standby variants, and
// finally the last resort. With leave, from comes after the standby variants. Residency and quarantine always apply.
func (p *Program) Failover(req *Request, from string, leave bool) Result {
	v := p.view(req.Regions, req.IngressRegions)
	res := Result{View: v, Endpoint: -1, Flag: -1, Kind: KindWeight, Reason: donav1.Reason_REASON_DEFAULT}
	if v.legal == 0 {
		p.lastResort(req, &res, v.nothing, nil)
		return res
	}
	own := int32(-1)
	if !p.Withdrawn(from) {
		own = int32(slices.IndexFunc(p.variants, func(x variant) bool { return x.name == from }))
	}
	if !leave && p.pickFrom(own, req, req.Tried, &res) {
		return res
	}
	for _, other := range v.fallbacks {
		if other != own && p.pickFrom(other, req, req.Tried, &res) {
			return res
		}
	}
	if !leave || !p.pickFrom(own, req, req.Tried, &res) {
		p.lastResort(req, &res, refusal{KindUnavailable, v.noneLeft}, nil)
	}
	return res
}

// Revisit picks an untried endpoint of the variant that served an earlier request, which
// served identifies. The Result has no Load if that variant is withdrawn, or is a canary without
// a share. With fallback, such a canary and a variant that the weights no longer name but that
// is not retired are allowed too, as is a quarantined one while the hosts test its rollback.
// Otherwise, residency and quarantine always apply.
func (p *Program) Revisit(req *Request, fallback bool, served func(variant string) bool) Result {
	v := p.view(req.Regions, req.IngressRegions)
	res := Result{View: v, Endpoint: -1, Flag: -1, Kind: KindWeight, Reason: donav1.Reason_REASON_DEFAULT}
	for i := range int32(len(p.variants)) {
		name, role := p.variants[i].name, p.role(i)
		isFallback := role == roleOther || p.variants[i].tested
		allowed := !p.Withdrawn(name) || fallback && isFallback
		if role == roleCanary && !fallback {
			allowed = slices.ContainsFunc(v.shares, func(s share) bool { return s.variant == i })
		}
		if allowed && served(name) {
			p.pickFrom(i, req, req.Tried, &res)
			break
		}
	}
	return res
}

// Avoid moves a successful Result to an endpoint of the same variant that is not in
// ids. It leaves the Result unchanged if there is none.
func (p *Program) Avoid(req *Request, res *Result, ids []string) {
	if len(req.Tried) > 0 {
		var buffer [16]string
		ids = append(append(buffer[:0], ids...), req.Tried...)
	}
	p.pickFrom(p.details[res.Endpoint].variant, req, ids, res)
}

// Prefer moves a successful Result to the eligible endpoint of the same variant whose ID
// matches, and reports whether there is one.
func (p *Program) Prefer(res *Result, matches func(id string) bool) bool {
	from := res.View.pools[p.details[res.Endpoint].variant]
	if from == nil {
		return false
	}
	i, load := from.picker.Find(p.endpoints[res.Endpoint].ID, matches)
	if load != nil {
		res.Endpoint, res.Load = from.members[i], load
	}
	return load != nil
}

func (p *Program) pickFrom(variant int32, req *Request, exclude []string, res *Result) bool {
	if variant < 0 || res.View.pools[variant] == nil {
		return false
	}
	from := res.View.pools[variant]
	i, load := from.picker.Choose(p.hashKey(req), exclude)
	if load != nil {
		res.Endpoint, res.Load = from.members[i], load
	}
	return load != nil
}

// Withdrawn reports whether a variant is quarantined, or is left out of the traffic
// split without being on standby or selected by a flag.
func (p *Program) Withdrawn(variant string) bool {
	if routed, known := p.routed[variant]; known {
		return !routed
	}
	return len(p.weights) > 0
}

func (c *compiler) routes(quarantined []string) {
	routed := map[string]bool{}
	for _, w := range c.p.weights {
		routed[w.name] = w.weight > 0 || w.standby
	}
	for i := range c.p.routing {
		if f := &c.p.flags[i]; f.off == offNot {
			for _, name := range flagrule.Selects(f.source) {
				routed[name] = true
			}
		}
	}
	for _, name := range quarantined {
		routed[name] = false
	}
	c.p.routed = routed
}

// Draining reports whether an endpoint receives no new calls, except as a last resort.
func (p *Program) Draining(i int32) bool { return p.details[i].weight == 0 }

// Load returns the load of an endpoint.
func (p *Program) Load(i int32) *plan.Load { return p.details[i].load }

// VariantSize returns the number of eligible endpoints in an endpoint's variant.
func (p *Program) VariantSize(i int32) int {
	if pool := p.base.pools[p.details[i].variant]; pool != nil {
		return len(pool.members)
	}
	return 0
}

// UnderAnalysis reports whether an endpoint belongs to the canary of a running rollout.
func (p *Program) UnderAnalysis(i int32) bool {
	return p.canary != "" && p.endpoints[i].Variant == p.canary
}
