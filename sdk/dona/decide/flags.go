package decide

import (
	"fmt"
	"strings"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/routing/match"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// flag is a prepared flag rule.
type flag struct {
	rules    []rule
	limit    uint32 // first bucket outside the cohort
	variant  int32  // of the rollout; -1 = a variant that no endpoint has
	slot     int32  // of the key among those prepared; -1 = hashed when asked for
	index    int32  // in Program.flags
	off      off
	kind     donav1.FlagType
	extended *extended // replaces rules

	key    string
	why    string // why it is broken
	name   string
	source *donav1.FlagRule // without rules if the flag is disabled
}

func (f *flag) routes() bool { return f.kind == donav1.FlagType_FLAG_TYPE_UNSPECIFIED }

// off says that a flag takes no part.
type off uint8

const (
	offNot      off = iota
	offDisabled     // switched off
	offBroken       // it has a rule this client cannot follow; reason ERROR
)

// rule is a prepared targeting rule.
type rule struct {
	slot     int // of the attribute; maxFacts = looked up by name
	operator donav1.TargetingRule_Operator
	values   []uint32
	set      map[uint32]struct{} // instead of values when there are many
	matcher  *match.Matcher
	tabled   bool // values decides for a string, without the matcher
	variant  int32

	attribute string
	texts     []string
	name      string
}

// Attributes and the values that rules compare them with are numbered when a
// snapshot is compiled: a request's attributes are looked up once, however many
// flags ask for them.

// maxFacts is the number of attributes that are looked up once per request. Rules
// on further ones look for themselves.
const maxFacts = 16

// fact is an attribute of a request as rules see it.
type fact struct {
	kind  attributeKind
	value uint32 // number of a text; 0 = no rule names it
}

func (p *Program) fact(a *Attribute) fact {
	if a == nil {
		return fact{}
	}
	if a.kind == attributeString {
		return fact{a.kind, p.value(a.text)}
	}
	return fact{kind: a.kind}
}

// value returns the number of a text, 0 of one that no rule names.
func (p *Program) value(text string) uint32 {
	if p.valueFilter&filterBit(text) == 0 {
		return 0
	}
	if len(p.values) > scanned {
		return p.values[text]
	}
	for i, t := range p.texts {
		if t == text {
			return uint32(i + 1)
		}
	}
	return 0
}

// filterBit places a string in a one-word Bloom filter, which rejects most unknown
// values without comparing strings.
func filterBit(text string) uint64 {
	if text == "" {
		return 1
	}
	return 1 << ((uint(text[0])*5 + uint(text[len(text)-1]) + uint(len(text))) % 64)
}

// facts looks up the attributes of a request that rules ask for.
func (p *Program) facts(attributes []Attribute, into *[maxFacts]fact) {
	for i := range attributes {
		a := &attributes[i]
		for slot, name := range p.names {
			if name == a.name && into[slot].kind == attributeNone {
				into[slot] = p.fact(a)
			} else if a.structured() && into[slot].kind == attributeNone && strings.HasPrefix(name, a.name) {
				into[slot] = p.fact(find(attributes, name))
			}
		}
	}
}

// scanned is the number of values up to which comparing one by one is faster than
// a map.
const scanned = 8

// hit is what a flag gave.
type hit struct {
	kind    Kind // KindNone, KindFlagTargeting, KindFlagRollout
	variant int32
	rule    int32
	outcome int32 // extended flags only
}

// evaluate gives the first targeting rule that matches, else the rollout.
func (p *Program) evaluate(f *flag, e *evaluation, facts *[maxFacts]fact, row *bucket.Row) hit {
	if f.extended != nil {
		return p.selectOutcome(f, e)
	}
	req := e.req
	for i := range f.rules {
		r := &f.rules[i]
		var seen fact
		if r.slot < maxFacts {
			seen = facts[r.slot]
		} else {
			seen = p.fact(find(req.Attributes, r.attribute))
		}
		var matched bool
		if r.tabled && seen.kind == attributeString {
			matched = r.matches(seen.value)
		} else if seen.kind != attributeNone {
			v := find(req.Attributes, r.attribute).test(r.matcher)
			if matched = v == match.Matched; v == match.WrongType {
				e.typeError(r.attribute)
				e.skip(r.variant)
			}
		}
		if matched {
			return hit{kind: KindFlagTargeting, variant: r.variant, rule: int32(i)}
		}
	}
	everyone := f.limit >= bucket.Buckets
	bucketed := !everyone && f.limit > 0 && e.canBucket()
	if everyone || bucketed && f.bucket(row) < f.limit {
		return hit{kind: KindFlagRollout, variant: f.variant, rule: -1}
	}
	return hit{}
}

func (f *flag) bucket(row *bucket.Row) uint32 {
	if f.slot >= 0 {
		return row.Bucket(int(f.slot))
	}
	return row.Unit().Bucket(f.key)
}

// weightsSlot is the place of the weights' key among those prepared.
const weightsSlot = 0

// maxPrepared bounds the flags whose keys are prepared: 256 KiB and a moment of
// each compilation.
const maxPrepared = 128

// keys prepares the keys of the flags that have a cohort, and of the weights.
func (c *compiler) keys() {
	p := c.p
	keys := []string{weightsSlot: p.weightsKey}
	for i := range p.flags {
		f := &p.flags[i]
		f.slot = -1
		if f.off == offNot && f.extended == nil && f.limit > 0 && f.limit < bucket.Buckets && len(keys) <= maxPrepared {
			f.slot = int32(len(keys))
			keys = append(keys, f.key)
		}
	}
	p.keys = bucket.NewTable(keys)
}

// matches applies a tabled rule to the number of a string.
func (r *rule) matches(value uint32) bool {
	return r.operator == donav1.TargetingRule_OPERATOR_EXISTS || r.has(value) == (r.operator == donav1.TargetingRule_OPERATOR_IN)
}

func (r *rule) has(value uint32) bool {
	if value == 0 {
		return false
	}
	if r.set != nil {
		_, ok := r.set[value]
		return ok
	}
	for _, v := range r.values {
		if v == value {
			return true
		}
	}
	return false
}

// flag prepares a rule and never fails: a rule that cannot be followed switches its flag off
// and leaves the others alone.
func (c *compiler) flag(f *donav1.FlagRule) flag {
	out := flag{key: f.GetFlag(), kind: f.GetType(), source: f, limit: f.GetRolloutPercent()*bucket.PerPercent + f.GetRolloutFraction(),
		name: f.GetRolloutVariant(), variant: c.variant(f.GetRolloutVariant())}
	if f.GetDisabled() {
		return c.disabledFlag(f)
	}
	broken := func(format string, args ...any) flag { return brokenFlag(f, format, args...) }
	isExtended := flagrule.Extended(f)
	switch {
	case f.GetHashVersion() > flagrule.ExtendedHashVersion, f.GetHashVersion() == flagrule.ExtendedHashVersion && !isExtended:
		return broken("unsupported hash_version %d; this client supports 1, and 2 in extended flags", f.GetHashVersion())
	case f.GetRolloutPercent() > 100:
		return broken("rollout_percent must be between 0 and 100, got %d", f.GetRolloutPercent())
	case f.GetRolloutFraction() >= bucket.PerPercent || out.limit > bucket.Buckets:
		return broken("rollout_fraction must be between 0 and 99, and 0 at 100%%, got %d", f.GetRolloutFraction())
	case out.limit > 0 && f.GetRolloutVariant() == "":
		return broken("rollout_variant is empty at %g%%", percent(out.limit))
	}
	if isExtended {
		var err error
		if out.extended, err = c.extended(f); err != nil {
			return broken("%s", err)
		}
		return out
	}
	matchers, err := match.Compile(f.GetTargeting())
	if err != nil {
		return broken("%s", err)
	}
	for i, t := range f.GetTargeting() {
		r := rule{attribute: t.GetAttribute(), operator: t.GetOperator(), matcher: matchers[i], texts: t.GetValues(),
			name: t.GetVariant(), variant: c.variant(t.GetVariant())}
		if r.operator == donav1.TargetingRule_OPERATOR_UNSPECIFIED {
			r.operator = donav1.TargetingRule_OPERATOR_IN
		}
		r.slot = c.slot(r.attribute)
		if r.tabled = r.matcher == nil; r.tabled {
			r.matcher = match.Scalars(t)
			for _, text := range r.texts {
				r.values = append(r.values, c.value(text))
			}
		}
		if len(r.values) > scanned {
			r.set = make(map[uint32]struct{}, len(r.values))
			for _, v := range r.values {
				r.set[v] = struct{}{}
			}
		}
		out.rules = append(out.rules, r)
	}
	return out
}

// disabledFlag drops a flag's rules, so that the kill switch works even if they are invalid.
func (c *compiler) disabledFlag(f *donav1.FlagRule) flag {
	f = &donav1.FlagRule{Flag: f.Flag, Version: f.Version, Disabled: true, Type: f.Type, Values: f.Values, DefaultVariant: f.DefaultVariant}
	out := flag{key: f.Flag, kind: f.Type, source: f, off: offDisabled}
	if !out.routes() {
		var err error
		if out.extended, err = c.extended(f); err != nil {
			return brokenFlag(f, "%s", err)
		}
	}
	return out
}

func brokenFlag(f *donav1.FlagRule, format string, args ...any) flag {
	return flag{key: f.GetFlag(), kind: f.GetType(), source: f, off: offBroken, why: fmt.Sprintf(format, args...)}
}

// slot returns the place of an attribute among the facts.
func (c *compiler) slot(attribute string) int {
	for i, name := range c.p.names {
		if name == attribute {
			return i
		}
	}
	if len(c.p.names) == maxFacts {
		return maxFacts
	}
	c.p.names = append(c.p.names, attribute)
	return len(c.p.names) - 1
}

// value returns the number of a text, from 1.
func (c *compiler) value(text string) uint32 {
	n, ok := c.p.values[text]
	if !ok {
		n = uint32(len(c.p.values) + 1)
		c.p.values[text] = n
		c.p.valueFilter |= filterBit(text)
		c.p.texts = append(c.p.texts, text)
	}
	return n
}
