package decide

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/routing/match"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Limits of an extended flag.
const (
	maxConditions = 32 // of a rule, and prerequisites
	maxVariants   = 128
	maxValueBytes = 64 << 10
)

// CheckRules validates a flag's values, prerequisites and targeting rules, except for
// references to other flags. The error is a *match.Error.
func CheckRules(f *donav1.FlagRule) error {
	if !flagrule.Extended(f) {
		return match.Check(f.GetTargeting())
	}
	_, err := new(compiler).extended(f)
	return err
}

// extendedCompiler compiles one flag and keeps the first error.
type extendedCompiler struct {
	snapshot *compiler
	source   *donav1.FlagRule
	out      extended
	matchers match.Compiler
	err      error
}

func (c *extendedCompiler) fail(field, format string, args ...any) {
	if c.err == nil {
		c.err = &match.Error{Field: field, Text: fmt.Sprintf(format, args...)}
	}
}

func (c *extendedCompiler) atMost(field string, n, limit int) bool {
	if n > limit {
		c.fail(field, "has %d entries; the limit is %d", n, limit)
	}
	return c.err == nil
}

func (c *compiler) extended(f *donav1.FlagRule) (*extended, error) {
	x := extendedCompiler{snapshot: c, source: f, out: extended{fallback: -1}}
	x.checkKind()
	x.values()
	if f.DefaultVariant != "" {
		x.out.fallback = x.outcome("default_variant", f.DefaultVariant)
	}
	if f.RolloutVariant != "" {
		x.out.rollout = x.outcome("rollout_variant", f.RolloutVariant)
	}
	x.out.prerequisites = x.conditions("prerequisites", f.Prerequisites)
	if x.atMost("targeting", len(f.Targeting), match.MaxRules) {
		for i, t := range f.Targeting {
			x.out.rules = append(x.out.rules, x.clause(fmt.Sprintf("targeting[%d].", i), t))
		}
	}
	return &x.out, x.err
}

func (c *extendedCompiler) checkKind() {
	f := c.source
	segment := flagrule.IsSegment(f)
	valued := !segment && !flagrule.Routes(f)
	switch {
	case donav1.FlagType_name[int32(f.Type)] == "":
		c.fail("type", "is %d, which is unknown", f.Type)
	case segment != strings.HasPrefix(f.Flag, flagrule.SegmentPrefix):
		c.fail("flag", "must start with %q if and only if the type is SEGMENT", flagrule.SegmentPrefix)
	case valued && len(f.Values) == 0:
		c.fail("values", "is empty; a value flag requires at least one")
	case !valued && (len(f.Values) > 0 || f.DefaultVariant != ""):
		c.fail("type", "must be BOOL, STRING, NUMBER or JSON in a flag with values or a default")
	case segment && (f.Disabled || f.RolloutVariant != "" || len(f.Prerequisites) > 0):
		c.fail("type", "is SEGMENT, which cannot be disabled or have a rollout or prerequisites")
	}
}

var valueForms = map[donav1.FlagType]string{
	donav1.FlagType_FLAG_TYPE_BOOL: "true or false", donav1.FlagType_FLAG_TYPE_STRING: "a JSON string",
	donav1.FlagType_FLAG_TYPE_NUMBER: "a JSON number", donav1.FlagType_FLAG_TYPE_JSON: "a JSON object or array",
}

func (c *extendedCompiler) values() {
	if !c.atMost("values", len(c.source.Values), maxVariants) {
		return
	}
	for i, v := range c.source.Values {
		value, kind := parseValue(v.GetJson())
		switch {
		case v.GetVariant() == "" || c.find(v.Variant) >= 0:
			c.fail(fmt.Sprintf("values[%d].variant", i), "is empty or repeated: %.130q", v.GetVariant())
		case len(v.Json) > maxValueBytes:
			c.fail(fmt.Sprintf("values[%d].json", i), "has %d bytes; the limit is %d", len(v.Json), maxValueBytes)
		case kind != c.source.Type:
			c.fail(fmt.Sprintf("values[%d].json", i), "must be %s, got %.48q", valueForms[c.source.Type], v.Json)
		}
		c.out.outcomes = append(c.out.outcomes, outcome{name: v.GetVariant(), variant: -1, value: value})
	}
}

func (c *extendedCompiler) find(variant string) int32 {
	return int32(slices.IndexFunc(c.out.outcomes, func(o outcome) bool { return o.name == variant }))
}

// outcome returns the index of a variant. A routing flag may name any.
func (c *extendedCompiler) outcome(field, variant string) int32 {
	i := c.find(variant)
	switch {
	case variant == "":
		c.fail(field, "is empty; specify the variant that the rule selects")
	case i >= 0:
	case !flagrule.Routes(c.source):
		c.fail(field, "is %.130q, which is not among the flag's values", variant)
	case len(c.out.outcomes) == maxVariants:
		c.fail(field, "exceeds the limit of %d variants per flag", maxVariants)
	default:
		i = int32(len(c.out.outcomes))
		c.out.outcomes = append(c.out.outcomes, outcome{name: variant, variant: c.snapshot.variant(variant)})
	}
	return i
}

func (c *extendedCompiler) clause(at string, t *donav1.TargetingRule) (r clause) {
	switch {
	case len(t.GetConditions()) == 0 && len(t.GetSplit()) > 0:
		c.fail(at+"conditions", "is empty; for a split of all requests, use basis_points 10000")
	case t.GetOperator() > donav1.TargetingRule_OPERATOR_MATCHES:
		c.fail(at+"operator", "is %d, which is unknown", t.Operator)
	case len(t.GetConditions()) == 0:
		r.conditions = []condition{c.comparison(at, flagrule.Conditions(t)[0])}
	case t.Attribute != "" || t.Operator != 0 || len(t.Values) > 0:
		c.fail(at+"conditions", "cannot be combined with attribute, operator or values")
	default:
		r.conditions = c.conditions(at+"conditions", t.Conditions)
	}
	switch {
	case c.err != nil:
	case len(t.Split) == 0 && t.Bucketing != nil:
		c.fail(at+"bucketing", "requires a split")
	case flagrule.IsSegment(c.source):
		if t.Variant != "" || len(t.Split) > 0 {
			c.fail(at+"variant", "and split must be empty in a segment")
		}
	case len(t.Split) == 0:
		r.shares = []portion{{outcome: c.outcome(at+"variant", t.Variant)}}
	case t.Variant != "":
		c.fail(at+"split", "cannot be combined with variant")
	case c.atMost(at+"split", len(t.Split), maxVariants):
		c.split(at, t, &r)
	}
	return r
}

func (c *extendedCompiler) split(at string, t *donav1.TargetingRule, r *clause) {
	var total uint64
	for i, s := range t.Split {
		outcome := c.outcome(fmt.Sprintf("%ssplit[%d].variant", at, i), s.GetVariant())
		if total += uint64(s.GetWeight()); s.GetWeight() > 0 {
			r.shares = append(r.shares, portion{uint32(total), outcome})
		}
	}
	if total == 0 || total > bucket.Buckets {
		c.fail(at+"split", "must have weights that add up to between 1 and %d, got %d", bucket.Buckets, total)
	}
	// A split hashes differently from a percentage. Otherwise a 10% cohort would consist
	// of the split's first variant only.
	r.bucketing = c.bucketing(at, t.Bucketing)
	if r.bucketing.size, r.bucketing.seed = uint32(total), unleashVariantSeed; !r.bucketing.unleash {
		r.bucketing.salt = "@split/" + r.bucketing.salt
	}
}

func (c *extendedCompiler) bucketing(at string, b *donav1.Bucketing) bucketing {
	if len(b.GetSalt()) > maxSalt {
		c.fail(at+"bucketing.salt", "has %d bytes; the limit is %d", len(b.Salt), maxSalt)
	}
	out := bucketing{salt: cmp.Or(b.GetSalt(), c.source.Flag), unleash: b.GetUnleash(), size: bucket.Buckets}
	if b.GetAttribute() != flagrule.Unit {
		out.attribute = b.GetAttribute()
	}
	return out
}

func (c *extendedCompiler) conditions(field string, all []*donav1.Condition) (out []condition) {
	if c.atMost(field, len(all), maxConditions) {
		for i, source := range all {
			out = append(out, c.condition(fmt.Sprintf("%s[%d].", field, i), source))
		}
	}
	return out
}

func (c *extendedCompiler) condition(at string, source *donav1.Condition) condition {
	out := condition{source: source, negate: source.GetNegate(), name: flagrule.Reference(source)}
	_, cohort := source.GetSubject().(*donav1.Condition_BasisPoints)
	switch {
	case !cohort && source.GetBucketing() != nil:
		c.fail(at+"bucketing", "requires basis_points")
	case !cohort && out.name == "":
		out = c.comparison(at, source)
		out.subject = c.builtin(at, source)
	case source.Operator > donav1.Condition_OPERATOR_IN || source.Operator < 0 || source.IgnoreCase:
		c.fail(at+"operator", "and ignore_case apply only to an attribute")
	case source.GetFlag() != "":
		if out.subject = subjectFlag; len(source.Values) == 0 || len(source.Values) > maxVariants || slices.Contains(source.Values, "") {
			c.fail(at+"values", "must name 1 to %d variants of the flag", maxVariants)
		}
	case len(source.Values) > 0:
		c.fail(at+"values", "applies only to an attribute or a flag")
	case cohort:
		c.cohort(at, &out)
	default:
		out.subject = subjectSegment
	}
	return out
}

func (c *extendedCompiler) cohort(at string, out *condition) {
	out.subject, out.limit, out.bucketing = subjectCohort, out.source.GetBasisPoints(), c.bucketing(at, out.source.Bucketing)
	switch {
	case out.limit > bucket.Buckets:
		c.fail(at+"basis_points", "must be at most %d, got %d", bucket.Buckets, out.limit)
	case out.bucketing.unleash && out.limit%bucket.PerPercent != 0:
		c.fail(at+"basis_points", "must be a whole percentage with Unleash's hash, got %g%%", percent(out.limit))
	case out.bucketing.unleash:
		out.limit, out.bucketing.size = out.limit/bucket.PerPercent, 100
	}
}

func (c *extendedCompiler) comparison(at string, source *donav1.Condition) condition {
	if source.GetAttribute() == "" {
		c.fail(at+"attribute", "is empty; specify an attribute, segment, flag or percentage")
	}
	matcher, err := c.matchers.Condition(source)
	if err != nil {
		c.fail(at+err.Field, "%s", err.Text)
	}
	return condition{source: source, negate: source.GetNegate(), name: source.GetAttribute(), matcher: matcher}
}

func (c *extendedCompiler) builtin(at string, source *donav1.Condition) subject {
	switch op := source.GetOperator(); source.GetAttribute() {
	case flagrule.Unit:
		// The other operators would move every caller's Request to the heap.
		if op > donav1.Condition_OPERATOR_EXISTS {
			c.fail(at+"operator", "must be IN, NOT_IN, STARTS_WITH, ENDS_WITH, CONTAINS or EXISTS for %s", flagrule.Unit)
		}
		return subjectUnit
	case flagrule.Now:
		if op != donav1.Condition_OPERATOR_BEFORE && op != donav1.Condition_OPERATOR_AFTER {
			c.fail(at+"operator", "must be BEFORE or AFTER for %s", flagrule.Now)
		}
		return subjectNow
	}
	return subjectAttribute
}
