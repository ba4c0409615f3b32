package decide

import (
	"errors"
	"fmt"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// ErrNoFlag says that the snapshot has no flag of that name.
var ErrNoFlag = errors.New("no such flag")

// FlagResult is what one flag gives a request, whatever the flags before it give.
type FlagResult struct {
	Variant    string        // empty when the flag gives none that can serve
	Reason     donav1.Reason // TARGETING_MATCH, SPLIT, DEFAULT, DISABLED or ERROR
	Everyone   bool          // no rule decided, and the flag gives the variant at 100 percent
	Ruled      bool          // the flag has rules
	Why        string        // of REASON_ERROR
	Broken     bool          // this client cannot follow the flag
	Index      int32         // of the flag
	Endpoint   int32         // one that has the variant; -1 without a variant, and for a value flag
	TypeErrors uint16        // as in Result
	ValueIndex int32         // of Value among the flag's values
	Value      *Value        // nil for a routing flag, and for a value flag that falls back to no default
}

// EvaluateFlag evaluates one flag by the code of decisions. The error is ErrNoFlag or
// bucket.ErrUnit. Safe for concurrent use.
func (p *Program) EvaluateFlag(key string, req *Request) (res FlagResult, err error) {
	err = p.evaluateInto(key, req, &res, false) // inlining this wrapper saves a copy of res
	return
}

func (p *Program) evaluateInto(key string, req *Request, res *FlagResult, explaining bool) error {
	res.Index, res.Endpoint = -1, -1
	unknown := req.Unit == bucket.UnknownUnit
	if unknown {
		req.Unit = "" // also for the caller, which then records no exposure
	}
	parsed, err := bucket.Parse(req.Unit)
	if err != nil {
		return err
	}
	i, found := p.byKey[key]
	if !found || p.flags[i].kind == donav1.FlagType_FLAG_TYPE_SEGMENT {
		return ErrNoFlag
	}
	res.Index = i
	e := evaluation{req: req, unit: parsed, explaining: explaining}
	switch f := &p.flags[i]; {
	case f.off == offBroken:
		res.Reason, res.Why, res.Broken = donav1.Reason_REASON_ERROR, f.why, true
	case !f.routes():
		p.evaluateValue(f, &e, res)
	case f.off == offDisabled:
		res.Reason = donav1.Reason_REASON_DISABLED
	default:
		p.evaluateRouting(f, &e, res)
	}
	if unknown && e.missedUnit {
		return bucket.ErrUnit
	}
	res.TypeErrors = e.typeErrors
	p.sampleUnit(&p.flags[i], &e)
	p.recordUse(&p.flags[i], &e, 0)
	return nil
}

func (p *Program) evaluateValue(f *flag, e *evaluation, res *FlagResult) {
	x := f.extended
	chosen := x.fallback
	res.Reason = donav1.Reason_REASON_DISABLED
	if f.off == offNot {
		h := p.selectOutcome(f, e)
		res.Reason, res.Ruled, res.Everyone = h.reason(), f.ruled(), f.limit == 0 && chosen >= 0
		if h.kind != KindNone {
			chosen, res.Everyone = h.outcome, h.rule < 0 && f.limit == bucket.Buckets
		}
	}
	if chosen >= 0 {
		res.Variant, res.Value, res.ValueIndex = x.outcomes[chosen].name, x.outcomes[chosen].value, chosen
	}
}

func (p *Program) evaluateRouting(f *flag, e *evaluation, res *FlagResult) {
	h := p.selectVariant(f, e)
	if res.Reason = h.reason(); h.kind == KindNone {
		return
	}
	from := p.servingPool(h, e.req)
	if from == nil {
		res.Reason = donav1.Reason_REASON_ERROR
		res.Why = fmt.Sprintf("its variant %s %s", f.given(h), p.unusable(p.view(e.req.Regions, e.req.IngressRegions), h.variant))
		return
	}
	res.Variant, res.Endpoint = p.variants[h.variant].name, from.members[0]
	res.Everyone, res.Ruled = h.rule < 0 && f.limit == bucket.Buckets, f.ruled()
}

// selectVariant evaluates one routing flag outside a decision.
func (p *Program) selectVariant(f *flag, e *evaluation) hit {
	var facts [maxFacts]fact
	p.facts(e.req.Attributes, &facts)
	row := p.keys.Row(e.unit)
	return p.evaluate(f, e, &facts, &row)
}

// servingPool returns the eligible endpoints of a selected variant, or nil.
func (p *Program) servingPool(h hit, req *Request) *pool {
	if h.variant < 0 || p.variants[h.variant].quarantined {
		return nil
	}
	return p.view(req.Regions, req.IngressRegions).pools[h.variant]
}

func (f *flag) ruled() bool {
	return len(f.rules) > 0 || f.extended != nil && len(f.extended.rules)+len(f.extended.prerequisites) > 0
}

func (h hit) reason() donav1.Reason {
	switch h.kind {
	case KindFlagTargeting:
		return donav1.Reason_REASON_TARGETING_MATCH
	case KindFlagRollout:
		return donav1.Reason_REASON_SPLIT
	}
	return donav1.Reason_REASON_DEFAULT
}

// given is the name of the variant that a flag gave.
func (f *flag) given(h hit) string {
	if f.extended != nil {
		return f.extended.outcomes[h.outcome].name
	}
	if h.rule >= 0 {
		return f.rules[h.rule].name
	}
	return f.name
}

// unusable says why a flag's variant cannot serve.
func (p *Program) unusable(v *View, variant int32) string {
	if variant >= 0 && p.variants[variant].quarantined {
		return "is quarantined"
	}
	return "has " + p.lack(v, variant)
}
