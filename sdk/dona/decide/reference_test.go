package decide_test

import (
	"encoding/json"
	"fmt"
	"math"
	bignum "math/big"
	"math/rand/v2"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// truth is three-valued logic: AND is min, OR is max and NOT is negation.
type truth int

const no, unknown, yes truth = -1, 0, 1

func truthOf(b bool) truth {
	if b {
		return yes
	}
	return no
}

// reference evaluates definitions as the manual describes them, without compiling anything.
type reference struct {
	flags   map[string]*donav1.FlagRule
	unit    string
	context map[string]any
	errors  int
}

type unsupported struct{}

func lookUp(object map[string]any, name string) any {
	if object[name] != nil {
		return object[name]
	}
	parts := strings.Split(name, ".")
	for n := len(parts) - 1; n > 0; n-- {
		switch parent := object[strings.Join(parts[:n], ".")].(type) {
		case map[string]any:
			if v := lookUp(parent, strings.Join(parts[n:], ".")); v != nil {
				return v
			}
		case []any, unsupported:
			return unsupported{}
		}
	}
	return nil
}

var (
	numberForm  = regexp.MustCompile(`^-?(0|[1-9]\d*)(\.\d+)?(e\d+)?$`)
	versionForm = regexp.MustCompile(`^v?(0|[1-9]\d*)(\.(0|[1-9]\d*)){0,3}$`)
	unixSeconds = map[string]int64{ // of the generated times
		"2026-03-01": 1772323200, "2026-03-01T00:00:00Z": 1772323200, "2026-03-01T09:00:00Z": 1772355600, "2026-03-01T10:00:00+0100": 1772355600,
		"2026-03-01 09:00:01": 1772355601, "2026-03-01T03:59-05": 1772355540, "1772355601": 1772355601, "1772355599000": 1772355599,
	}
)

// magnitude returns what an ordering operator compares, or nil.
func magnitude(op string, v any) (numbers []*bignum.Rat) {
	text, isString := v.(string)
	if n, ok := v.(json.Number); ok {
		text = string(n)
	}
	parse := func(s string) *bignum.Rat { r, _ := new(bignum.Rat).SetString(s); return r }
	switch {
	case strings.HasPrefix(op, "NUM") && numberForm.MatchString(text):
		return []*bignum.Rat{parse(text)}
	case strings.HasPrefix(op, "SEMVER") && isString && versionForm.MatchString(text):
		for _, part := range strings.Split(strings.TrimPrefix(text, "v")+".0.0.0", ".")[:4] {
			numbers = append(numbers, parse(part))
		}
	case (op == "BEFORE" || op == "AFTER") && unixSeconds[text] != 0:
		return []*bignum.Rat{bignum.NewRat(unixSeconds[text], 1)}
	}
	return numbers
}

// compareOne compares a scalar with one value of a rule.
func compareOne(op string, fold bool, v any, value string) truth {
	if a := magnitude(op, v); a != nil {
		c := slices.CompareFunc(a, magnitude(op, value), (*bignum.Rat).Cmp)
		relation := strings.TrimPrefix(strings.TrimPrefix(op, "NUM_"), "SEMVER_")
		return truthOf(map[string]bool{"LT": c < 0, "LE": c <= 0, "EQ": c == 0, "GE": c >= 0, "GT": c > 0, "BEFORE": c < 0, "AFTER": c > 0}[relation])
	}
	switch v := v.(type) {
	case bool:
		if value = strings.ToLower(value); op == "IN" && (value == "true" || value == "false") {
			return truthOf(strconv.FormatBool(v) == value)
		}
	case json.Number:
		if op == "IN" && numberForm.MatchString(value) {
			return compareOne("NUM_EQ", false, v, value)
		}
	case string:
		if fold {
			v, value = strings.ToLower(v), strings.ToLower(value)
		}
		if address, err := netip.ParseAddr(v); op == "CIDR" && err == nil {
			return truthOf(netip.MustParsePrefix(value).Contains(address))
		}
		if test := map[string]func(a, b string) bool{
			"IN": func(a, b string) bool { return a == b }, "STARTS_WITH": strings.HasPrefix, "ENDS_WITH": strings.HasSuffix,
			"CONTAINS": strings.Contains, "MATCHES": func(a, b string) bool { return regexp.MustCompile(b).MatchString(a) },
		}[op]; test != nil {
			return truthOf(test(v, value))
		}
	}
	return unknown
}

func compare(c *donav1.Condition, op string, v any) truth {
	list, isList := v.([]any)
	switch {
	case v == nil:
		return no
	case v == any(unsupported{}) || len(list) > 1000:
		return unknown
	case op == "EXISTS":
		return yes
	case op == "NOT_IN":
		return -compare(c, "IN", v)
	case !isList:
		list = []any{v}
	}
	result := no
	for _, element := range list {
		var all []truth
		for _, value := range c.Values {
			all = append(all, compareOne(op, c.IgnoreCase, element, value))
		}
		if slices.Contains(all, yes) {
			return yes
		} else if element != nil && !slices.Contains(all, no) { // no value has its type
			result = unknown
		}
	}
	return result
}

func (r *reference) count(t truth) truth {
	if t == unknown {
		r.errors++
	}
	return t
}

func (r *reference) position(b *donav1.Bucketing, salt string) (uint32, truth) {
	var v any = r.unit
	if b != nil {
		v = lookUp(r.context, b.Attribute)
	}
	if n, ok := v.(json.Number); ok && !strings.Contains(string(n), ".") {
		v = string(n)
	}
	id, ok := v.(string)
	if v != nil && (!ok || strings.Contains(id, "\x00")) {
		return 0, r.count(unknown)
	}
	return bucket.Bucket(id, salt), truthOf(id != "")
}

func (r *reference) condition(key string, c *donav1.Condition) (t truth) {
	op := strings.TrimPrefix(c.Operator.String(), "OPERATOR_")
	switch subject := c.Subject.(type) {
	case *donav1.Condition_Attribute:
		v := lookUp(r.context, subject.Attribute)
		if subject.Attribute == "@unit" && r.unit != "" {
			v = r.unit
		}
		t = r.count(compare(c, op, v))
	case *donav1.Condition_BasisPoints:
		var position uint32
		if position, t = r.position(c.Bucketing, key); t == yes {
			t = truthOf(position < subject.BasisPoints)
		}
	case *donav1.Condition_Segment:
		t = no
		segment := r.flags["segment:"+subject.Segment]
		for _, rule := range segment.Targeting {
			if t = max(t, r.all(segment.Flag, rule.Conditions)); t == yes {
				break
			}
		}
	case *donav1.Condition_Flag:
		if variant, certain := r.evaluate(subject.Flag); certain {
			t = truthOf(slices.Contains(c.Values, variant))
		}
	}
	if c.Negate {
		return -t
	}
	return t
}

func (r *reference) all(key string, conditions []*donav1.Condition) truth {
	t := yes
	for _, c := range conditions {
		if t = min(t, r.condition(key, c)); t == no {
			break
		}
	}
	return t
}

// evaluate also reports whether the variant would be the same if no attribute were unusable.
func (r *reference) evaluate(key string) (variant string, certain bool) {
	f := r.flags[key]
	if f.Disabled {
		return f.DefaultVariant, true
	}
	if t := r.all(key, f.Prerequisites); t != yes {
		return f.DefaultVariant, t == no
	}
	var skipped []string
	result := func(variant string) (string, bool) {
		return variant, !slices.ContainsFunc(skipped, func(other string) bool { return other != variant })
	}
	for _, rule := range f.Targeting {
		t := r.all(key, flagrule.Conditions(rule))
		if rule.Split != nil && t != no { // two equal shares
			position, hashed := r.position(rule.Bucketing, "@split/"+key)
			if t == unknown || hashed == unknown {
				skipped = append(skipped, "either share")
			} else if hashed == yes {
				return result(rule.Split[position*2/bucket.Buckets].Variant)
			}
		} else if t == yes {
			return result(rule.Variant)
		} else if t == unknown {
			skipped = append(skipped, rule.Variant)
		}
	}
	if r.unit != "" && bucket.In(r.unit, key, f.RolloutPercent) {
		return result(f.RolloutVariant)
	}
	return result(f.DefaultVariant)
}

type generator struct{ *rand.Rand }

func (g generator) word(words string) string {
	all := strings.Split(words, "|")
	return all[g.IntN(len(all))]
}

func (g generator) value(depth int) any {
	switch n := g.IntN(20); {
	case n < 3 && depth < 2:
		list := make([]any, g.IntN(4))
		for i := range list {
			list[i] = g.value(depth + 1)
		}
		return list
	case n < 6 && depth < 3:
		return g.object(depth + 1)
	case n < 7:
		return []any{nil, unsupported{}, math.NaN(), make([]any, 1001), "a\x00"}[g.IntN(5)]
	case n < 9:
		return g.IntN(2) == 0
	case n < 12:
		return json.Number(g.word("7|18|-2.5|1772355601|1772355599000|12345678901234567890|12345678901234567891|100000000000000000000"))
	}
	return g.word("banned|Banned|beta|x||true|7|18|16.4|v17|17.0.0.1|10.1.2.3|11.0.0.1|2026-03-01|2026-03-01T10:00:00+0100|2026-03-01 09:00:01|2026-03-01T03:59-05|1772355601")
}

func (g generator) object(depth int) map[string]any {
	object := map[string]any{}
	for range 1 + g.IntN(4) {
		object[g.word("a|a|b|b|a.b")] = g.value(depth)
	}
	return object
}

const attributeNames = "a|a|a|b|b|a.b|b.a|a.b.a"

func (g generator) comparison() string {
	kinds := [][2]string{
		{"in|not_in|in|not_in|in/i|not_in/i", "banned|beta|x|True|false|7|18.0|-2.5|1e20|12345678901234567890"},
		{"starts_with|ends_with|contains|contains/i|matches", "ban|ed|1|x"}, {"num_eq|<|<=|>|>=", "7|-2.5|12345678901234567890"},
		{"semver_eq|semver_lt|semver_le|semver_gt|semver_ge", "17.0.0|16.4.0|17.0.0.1"}, {"cidr", "10.0.0.0/8"},
		{"before|after", "2026-03-01|2026-03-01T09:00:00Z"}, {"exists", ""},
	}
	kind := kinds[max(0, g.IntN(len(kinds)+4)-4)]
	text := g.word(attributeNames) + " " + g.word(kind[0]) + " " + g.word(kind[1])
	for n := []int{0, 0, 1, 2, 10}[g.IntN(5)]; n > 0 && kind[1] != ""; n-- {
		text += "," + g.word(kind[1])
	}
	return text
}

func (g generator) conditions(references []string) string {
	var all []string
	for range 1 + g.IntN(2) {
		text := g.comparison()
		if n := g.IntN(10); n < 3 && len(references) > 0 {
			text = references[g.IntN(len(references))]
		} else if n == 3 {
			text = g.word("50%|@unit in u1,u2|50% by " + g.word(attributeNames))
		}
		all = append(all, g.word("||not ")+text)
	}
	return strings.Join(all, " and ")
}

// definitions returns segments, value flags, and basic and extended routing flags.
func (g generator) definitions(t *testing.T) (flags []*donav1.FlagRule) {
	var references []string
	for i := range 7 {
		name, kind, variants := fmt.Sprint("f", i), g.word("segment|value|basic|extended"), "v1|v2"
		if kind == "value" {
			variants = "true|false"
		}
		var rules []string
		for range 1 + g.IntN(3) {
			switch {
			case kind == "segment":
				rules = append(rules, g.conditions(references))
			case kind == "basic":
				rules = append(rules, g.comparison()+" -> "+g.word(variants))
			case g.IntN(6) == 0:
				rules = append(rules, g.conditions(references)+" -> split "+strings.Replace(variants, "|", "=1,", 1)+"=1"+g.word("| by a"))
			default:
				rules = append(rules, g.conditions(references)+" -> "+g.word(variants))
			}
		}
		if kind == "segment" {
			flags, references = append(flags, segment(t, name, rules...)), append(references, "segment("+name+")")
			continue
		}
		f := routingFlag(t, name, rules...)
		if kind == "value" {
			f = boolFlag(t, name, rules...)
		}
		if kind != "basic" && g.IntN(4) == 0 {
			f.Prerequisites = flagrule.Conditions(routingFlag(t, "", g.conditions(references)+" -> x").Targeting[0])
		}
		f.Disabled, f.RolloutPercent, f.RolloutVariant = g.IntN(12) == 0, uint32(g.IntN(2)*50), g.word(variants)
		flags, references = append(flags, f), append(references, "flag("+name+") in "+g.word(variants))
	}
	return flags
}

func TestEvaluatorAgreesWithReference(t *testing.T) {
	seen := map[string]int{}
	for seed := range uint64(500) {
		g := generator{rand.New(rand.NewPCG(seed, 0))}
		flags := g.definitions(t)
		p, byKey := withFlags(t, snapshot(t), flags...), map[string]*donav1.FlagRule{}
		for _, f := range flags {
			byKey[f.Flag] = f
		}
		for range 25 {
			context, req := g.object(0), decide.Request{Unit: g.word("|u1|u2|u3|u4")}
			for name, value := range context {
				req.Attributes = append(req.Attributes, decide.Any(name, value))
			}
			deciding := ""
			for _, key := range p.FlagKeys() {
				r := reference{flags: byKey, unit: req.Unit, context: context}
				want, certain := r.evaluate(key)
				got, err := p.EvaluateFlag(key, &req)
				if err != nil || got.Broken || got.Variant != want || int(got.TypeErrors) != r.errors {
					t.Fatalf("seed %d, flag %s, unit %q, context %.2000s:\n%+v, %v\nwant %q with %d type errors\n%v", seed, key, req.Unit, fmt.Sprintf("%#v", context), got, err, want, r.errors, flags)
				}
				if _, lines, _ := p.ExplainFlag(key, req); len(lines) == 0 && !byKey[key].Disabled {
					t.Fatalf("seed %d: flag %s has no explanation", seed, key)
				}
				if deciding == "" && flagrule.Routes(byKey[key]) && want != "" {
					deciding = key
				}
				seen[fmt.Sprint(got.Reason, certain)]++
			}
			if res := p.Decide(&req); p.Flag(res.Flag) != deciding {
				t.Fatalf("seed %d: flag %q decides, want %q", seed, p.Flag(res.Flag), deciding)
			}
		}
	}
	for _, reason := range []string{"TARGETING_MATCH", "SPLIT", "DEFAULT"} {
		if min(seen["REASON_"+reason+" true"], seen["REASON_"+reason+" false"]) < 500 {
			t.Errorf("too few cases with reason %s: %v", reason, seen)
		}
	}
}
