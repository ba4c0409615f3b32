package decide

import (
	"math"
	"slices"
	"time"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/routing/match"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// extended is the compiled form of a value flag, a segment, or a routing flag with
// conditions. Basic routing flags use the tables in flags.go instead.
type extended struct {
	prerequisites []condition
	rules         []clause
	outcomes      []outcome
	rollout       int32 // index in outcomes
	fallback      int32 // index in outcomes; -1 = no default
}

// outcome is a variant that a flag can select.
type outcome struct {
	name    string
	variant int32  // routing flags: index in Program.variants, or -1
	value   *Value // value flags
}

// clause is a targeting rule.
type clause struct {
	conditions []condition
	shares     []portion // one unless it is a split; none in a segment
	bucketing  bucketing
}

type portion struct {
	end     uint32 // first position after it
	outcome int32
}

type subject uint8

const (
	subjectAttribute subject = iota
	subjectUnit
	subjectNow
	subjectCohort
	subjectSegment
	subjectFlag
)

type condition struct {
	subject   subject
	negate    bool
	name      string // of the attribute, or the key of target
	matcher   *match.Matcher
	target    *flag
	limit     uint32 // first position outside the cohort
	bucketing bucketing
	source    *donav1.Condition
}

// evaluation is the state of one request. It stays on the stack, as the request must.
type evaluation struct {
	req        *Request
	unit       bucket.Unit
	typeErrors uint16
	explaining bool
	missedUnit bool // a rule or percentage required the unit, and the request has none

	reachedPercentage bool // the result may depend on the unit's bucket

	unusable string // the attribute of the last type error

	// skipped is what the rules that type errors skipped would have selected: an outcome, or
	// a variant in a basic flag. Only testFlag resets and reads it.
	skipped int32
}

// Values of evaluation.skipped.
const (
	skippedNone    = -2
	skippedSeveral = -3
)

func (e *evaluation) hasUnit() bool {
	e.missedUnit = e.req.Unit == ""
	return !e.missedUnit
}

// canBucket is hasUnit for a percentage or a split.
func (e *evaluation) canBucket() bool {
	e.reachedPercentage = true
	return e.hasUnit()
}

func (e *evaluation) typeError(attribute string) {
	e.unusable = attribute
	if e.typeErrors < math.MaxUint16 {
		e.typeErrors++
	}
}

func (e *evaluation) skip(selected int32) {
	if e.skipped != skippedNone && e.skipped != selected {
		selected = skippedSeveral
	}
	e.skipped = selected
}

// selectOutcome applies the prerequisites, the rules and the percentage of an enabled flag.
func (p *Program) selectOutcome(f *flag, e *evaluation) hit {
	x := f.extended
	if len(x.prerequisites) > 0 {
		if v := p.testAll(x.prerequisites, e); v != match.Matched {
			if v == match.WrongType {
				e.skip(skippedSeveral)
			}
			return hit{}
		}
	}
	for i := range x.rules {
		r := &x.rules[i]
		v := p.testAll(r.conditions, e)
		switch {
		case v == match.Missed:
		case len(r.shares) > 1:
			position, hashed := r.bucketing.position(e)
			if v == match.WrongType || hashed == match.WrongType {
				e.skip(skippedSeveral)
				continue
			}
			for _, s := range r.shares {
				if hashed == match.Matched && position < s.end {
					return x.hit(KindFlagRollout, i, s.outcome)
				}
			}
		case v == match.Matched:
			return x.hit(KindFlagTargeting, i, r.shares[0].outcome)
		default:
			e.skip(r.shares[0].outcome)
		}
	}
	everyone := f.limit >= bucket.Buckets
	bucketed := !everyone && f.limit > 0 && e.canBucket()
	if everyone || bucketed && e.unit.Bucket(f.key) < f.limit {
		return x.hit(KindFlagRollout, -1, x.rollout)
	}
	return hit{}
}

func (x *extended) hit(kind Kind, rule int, outcome int32) hit {
	return hit{kind: kind, variant: x.outcomes[outcome].variant, rule: int32(rule), outcome: outcome}
}

// testAll is a three-valued AND, so that negating a segment cannot turn a type error into
// a match and the order of conditions does not matter.
func (p *Program) testAll(conditions []condition, e *evaluation) match.Verdict {
	all := match.Matched
	for i := range conditions {
		switch p.test(&conditions[i], e) {
		case match.Missed:
			return match.Missed
		case match.WrongType:
			all = match.WrongType
		}
	}
	return all
}

func (p *Program) test(c *condition, e *evaluation) (v match.Verdict) {
	switch c.subject {
	case subjectAttribute, subjectNow:
		if a := find(e.req.Attributes, c.name); a != nil {
			if v = a.test(c.matcher); v == match.WrongType {
				e.typeError(c.name)
			}
		} else if c.subject == subjectNow {
			v = c.matcher.Time(time.Now())
		}
	case subjectUnit:
		if e.hasUnit() {
			v = c.matcher.Literal(e.req.Unit)
		}
	case subjectCohort:
		v = c.bucketing.includes(e, c.limit)
	case subjectSegment, subjectFlag:
		before := e.typeErrors
		if c.subject == subjectSegment {
			v = p.testSegment(c.target.extended, e)
		} else {
			v, _ = p.testFlag(c, e)
		}
		p.recordUse(c.target, e, before)
	}
	if c.negate && v != match.WrongType {
		return verdictOf(v == match.Missed)
	}
	return v
}

func (p *Program) testSegment(segment *extended, e *evaluation) (v match.Verdict) {
	for i := range segment.rules {
		switch p.testAll(segment.rules[i].conditions, e) {
		case match.Matched:
			return match.Matched
		case match.WrongType:
			v = match.WrongType
		}
	}
	return v
}

// testFlag tests the variant that EvaluateFlag would return, so that disabling a flag or
// quarantining its variant also switches off the flags that require it. If a type error
// skipped a rule that selects another variant, the verdict is WrongType.
func (p *Program) testFlag(c *condition, e *evaluation) (v match.Verdict, variant string) {
	f, outer := c.target, e.skipped
	e.skipped = skippedNone
	selected := int32(skippedNone)
	if !f.routes() {
		res := FlagResult{ValueIndex: skippedNone}
		p.evaluateValue(f, e, &res)
		variant, selected = res.Variant, res.ValueIndex
	} else if h := p.selectVariant(f, e); h.kind != KindNone {
		if selected = h.variant; f.extended != nil {
			selected = h.outcome
		}
		if p.servingPool(h, e.req) != nil {
			variant = p.variants[h.variant].name
		}
	}
	if v = match.WrongType; e.skipped == skippedNone || e.skipped == selected {
		v = verdictOf(slices.Contains(c.source.Values, variant))
	}
	e.skipped = outer
	return v, variant
}

func verdictOf(matched bool) match.Verdict {
	if matched {
		return match.Matched
	}
	return match.Missed
}
