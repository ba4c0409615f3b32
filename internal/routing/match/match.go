// Package match implements the operators of targeting rules. The host validates rules with it
// and package decide compiles them with it, so clients can evaluate every rule that a host
// accepts.
//
// IN, NOT_IN and EXISTS are validated here, but package decide evaluates them with lookup
// tables. The other operators compile to a Matcher, which parses its values once and does not
// allocate for an attribute of the right type:
//
//	operator                          attribute              value
//	STARTS_WITH, ENDS_WITH, CONTAINS  string                 string, compared byte for byte
//	NUM_LT, NUM_LE, NUM_GT, NUM_GE    number or its string   JSON number
//	SEMVER_LT, SEMVER_GE              version string         version
//	CIDR                              IP address string      prefix or address
//	MATCHES                           string                 RE2 pattern
//
// A rule matches if any of its values does. The conditions of extended flags have more
// operators and always use a Matcher; see [Compiler].
package match

import (
	"fmt"
	"math"
	"net/netip"
	"regexp"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/text/semver"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// What the rules of one flag may have.
const (
	MaxRules    = 100
	MaxValues   = 1_000   // of a rule; an IN or NOT_IN condition may have 100,000
	MaxValueLen = 1 << 10 // bytes of a value, a pattern among them
	MaxPatterns = 10_000  // steps of all patterns of the flag together, repetitions counted out
)

// Error says what is wrong with a flag's rules.
type Error struct {
	Field string // targeting[2].values[0]
	Text  string // what is wrong, and what is allowed
}

// Error is the field and the text.
func (e *Error) Error() string { return e.Field + " " + e.Text }

// Verdict is what a rule says of an attribute.
type Verdict uint8

// The verdicts.
const (
	Missed    Verdict = iota
	Matched           // by one of the values
	WrongType         // the operator does not take such an attribute
)

// Matcher is a prepared rule. It is immutable and safe for concurrent use.
type Matcher struct {
	operator  donav1.Condition_Operator
	fold      bool
	texts     []string
	numbers   []number
	versions  []semver.Version
	prefixes  []netip.Prefix
	patterns  []*regexp.Regexp
	stepsLeft *int // of MaxPatterns; shared by the matchers of a flag
	times     []time.Time
	set       map[string]struct{} // of IN and NOT_IN, instead of many texts
	folded    map[uint64][]string // the same if case is ignored, by foldHash
	scalars
}

// Check says what is wrong with the targeting rules of a flag, as an *Error.
func Check(rules []*donav1.TargetingRule) error {
	_, err := Compile(rules)
	return err
}

// Compile prepares the targeting rules of a flag: a Matcher for each, nil for IN
// (an unspecified operator is one), NOT_IN and EXISTS. The error is an *Error: the
// flag cannot be followed.
func Compile(rules []*donav1.TargetingRule) ([]*Matcher, error) {
	if len(rules) > MaxRules {
		return nil, &Error{"targeting", fmt.Sprintf("has %d rules; the limit is %d", len(rules), MaxRules)}
	}
	out := make([]*Matcher, len(rules))
	left := MaxPatterns
	for i, r := range rules {
		m, err := compile(r, &left)
		if err != nil {
			err.Field = fmt.Sprintf("targeting[%d].%s", i, err.Field)
			return nil, err
		}
		out[i] = m
	}
	return out, nil
}

// compile prepares one rule. left is how long its patterns may be.
func compile(r *donav1.TargetingRule, left *int) (*Matcher, *Error) {
	op := donav1.Condition_Operator(r.GetOperator())
	if r.GetAttribute() == "" {
		return nil, &Error{"attribute", "is empty; specify the request attribute to match"}
	}
	if _, known := donav1.TargetingRule_Operator_name[int32(op)]; !known {
		return nil, &Error{"operator", fmt.Sprintf("is %d, which is unknown; supported operators are %s", op, operators())}
	}
	if r.GetVariant() == "" {
		return nil, &Error{"variant", "is empty; specify the variant that the rule selects"}
	}
	m := &Matcher{operator: op}
	if err := m.addAll(r.GetValues(), MaxValues, left); err != nil || membership(op) || op == donav1.Condition_OPERATOR_EXISTS {
		return nil, err
	}
	return m, nil
}

// addAll validates and parses the values.
func (m *Matcher) addAll(values []string, most int, left *int) *Error {
	if m.operator == donav1.Condition_OPERATOR_EXISTS {
		if len(values) > 0 {
			return &Error{"values", fmt.Sprintf("has %d values; EXISTS accepts none", len(values))}
		}
		return nil
	}
	switch n := len(values); {
	case n == 0:
		return &Error{"values", "is empty; at least one value is required"}
	case n > most:
		return &Error{"values", fmt.Sprintf("has %d values; the limit is %d", n, most)}
	}
	for i, v := range values {
		wrong := ""
		if len(v) > MaxValueLen {
			wrong = fmt.Sprintf("has %d bytes; the limit is %d", len(v), MaxValueLen)
		} else {
			wrong = m.add(v, left)
		}
		if wrong != "" {
			return &Error{fmt.Sprintf("values[%d]", i), wrong + m.commaAdvice(values, i)}
		}
	}
	return nil
}

// commaAdvice explains an invalid number that is probably a group of digits, as in 10,000.
func (m *Matcher) commaAdvice(values []string, invalid int) string {
	const maxGroups = 6
	v := values[invalid]
	isGroup := invalid > 0 && len(v) <= 3 && strings.HasPrefix(v, "0")
	if !isGroup || len(m.numbers) == 0 || len(values) > maxGroups {
		return ""
	}
	separator := ""
	if len(values) == 2 && len(v) < 3 {
		separator = "."
	}
	return fmt.Sprintf("; a comma separates bounds, so write one bound, such as %.40s", strings.Join(values, separator))
}

func membership(op donav1.Condition_Operator) bool {
	return op <= donav1.Condition_OPERATOR_NOT_IN
}

// operators lists the operators.
func operators() string {
	var names []string
	for n := int32(1); donav1.TargetingRule_Operator_name[n] != ""; n++ {
		names = append(names, name(donav1.Condition_Operator(n)))
	}
	return strings.Join(names, ", ")
}

func name(op donav1.Condition_Operator) string {
	return strings.TrimPrefix(op.String(), "OPERATOR_")
}

// quote shows the beginning of a value.
func quote(v string) string { return fmt.Sprintf("%+.48q", v) }

// add reads one value and says what is wrong with it.
func (m *Matcher) add(v string, left *int) (wrong string) {
	switch m.operator {
	case donav1.Condition_OPERATOR_STARTS_WITH, donav1.Condition_OPERATOR_ENDS_WITH, donav1.Condition_OPERATOR_CONTAINS:
		if v == "" {
			return "is empty and would match every string; use EXISTS instead"
		}
		m.texts = append(m.texts, v)
	case donav1.Condition_OPERATOR_NUM_LT, donav1.Condition_OPERATOR_NUM_LE, donav1.Condition_OPERATOR_NUM_GT, donav1.Condition_OPERATOR_NUM_GE, donav1.Condition_OPERATOR_NUM_EQ:
		n, ok := parseNumber(v)
		if !ok {
			if _, isVersion := semver.Parse(v); isVersion {
				return fmt.Sprintf("is %s: %s requires a JSON number; to compare versions, use %s", quote(v), name(m.operator),
					strings.Replace(strings.ToLower(name(m.operator)), "num", "semver", 1))
			}
			return fmt.Sprintf("is %s: %s requires a JSON number (18, -2.5, 1e6) within the range of a 64-bit float", quote(v), name(m.operator))
		}
		m.numbers = append(m.numbers, n)
	case donav1.Condition_OPERATOR_SEMVER_LT, donav1.Condition_OPERATOR_SEMVER_GE,
		donav1.Condition_OPERATOR_SEMVER_EQ, donav1.Condition_OPERATOR_SEMVER_LE, donav1.Condition_OPERATOR_SEMVER_GT:
		n, parts := semver.ParseLoose(v)
		if parts == 0 {
			return fmt.Sprintf("is %s: %s requires a semantic version of one to four numbers (17, 1.2.3, v1.2.3-rc.1)", quote(v), name(m.operator))
		}
		if full := semver.Normalize(v); full != v { // clients read only the full form, which package flagrule writes
			return fmt.Sprintf("is %s: %s requires a semantic version in its full form; write %s", quote(v), name(m.operator), quote(full))
		}
		m.versions = append(m.versions, n)
	case donav1.Condition_OPERATOR_CIDR:
		n, ok := parsePrefix(v)
		if !ok {
			return fmt.Sprintf("is %s: CIDR requires a prefix (10.0.0.0/8, 2001:db8::/32) or an address, without a zone", quote(v))
		}
		m.prefixes = append(m.prefixes, n)
	case donav1.Condition_OPERATOR_MATCHES:
		if v == "" {
			return "is empty and would match every string; use EXISTS instead"
		}
		if m.fold {
			v = "(?i)" + v
		}
		p, wrong := parsePattern(v, left)
		if wrong != "" {
			return fmt.Sprintf("is %s: %s", quote(v), wrong)
		}
		m.patterns, m.stepsLeft = append(m.patterns, p), left
	case donav1.Condition_OPERATOR_BEFORE, donav1.Condition_OPERATOR_AFTER:
		t, ok := parseTimeValue(v)
		if !ok {
			return fmt.Sprintf("is %s: %s requires a date (2026-03-01) or an RFC 3339 time (2026-03-01T09:00:00+01:00)", quote(v), name(m.operator))
		}
		m.times = append(m.times, t)
	}
	return ""
}

// Operator returns the operator.
func (m *Matcher) Operator() donav1.Condition_Operator { return m.operator }

// Takes names the attributes that the operator takes, for people.
func (m *Matcher) Takes() string {
	switch {
	case m.numbers != nil:
		return "a number"
	case m.versions != nil:
		return "a version string of one to four numbers"
	case m.prefixes != nil:
		return "an IP address"
	case m.times != nil:
		return "a date, an ISO 8601 time or Unix time"
	case m.patterns != nil:
		return fmt.Sprintf("a string of at most %d bytes", maxPatternWork/max(MaxPatterns-*m.stepsLeft, 1))
	}
	return "a string"
}

// Text judges a text attribute.
func (m *Matcher) Text(s string) Verdict {
	if m.operator <= donav1.Condition_OPERATOR_EXISTS {
		return m.Literal(s)
	}
	switch m.operator {
	case donav1.Condition_OPERATOR_BEFORE, donav1.Condition_OPERATOR_AFTER:
		if t, ok := parseTime(s); ok {
			return m.Time(t)
		}
		if _, kind := scanNumber(s); kind != noNumber {
			x, _ := parseFloat(s) // infinite if out of range
			return m.unixTime(x)
		}
		return WrongType
	case donav1.Condition_OPERATOR_SEMVER_LT, donav1.Condition_OPERATOR_SEMVER_GE,
		donav1.Condition_OPERATOR_SEMVER_EQ, donav1.Condition_OPERATOR_SEMVER_LE, donav1.Condition_OPERATOR_SEMVER_GT:
		v, parts := semver.ParseLoose(s)
		if parts == 0 {
			return WrongType
		}
		for i := range m.versions {
			if m.holds(v.Compare(&m.versions[i])) {
				return Matched
			}
		}
	case donav1.Condition_OPERATOR_CIDR:
		a, ok := parseAddress(s)
		if !ok {
			return WrongType
		}
		for _, p := range m.prefixes {
			if p.Contains(a) {
				return Matched
			}
		}
	case donav1.Condition_OPERATOR_MATCHES:
		if m.TooLong(len(s)) {
			return WrongType
		}
		for _, p := range m.patterns {
			if p.MatchString(s) {
				return Matched
			}
		}
	default:
		w, kind := scanNumber(s)
		switch kind {
		case wholeNumber:
			for i := range m.numbers {
				if m.holds(m.numbers[i].compareWhole(w)) {
					return Matched
				}
			}
			return Missed
		case decimal:
			if x, ok := parseFloat(s); ok {
				return m.Float(x)
			}
		}
		return WrongType
	}
	return Missed
}

// Int judges a whole number.
func (m *Matcher) Int(n int64) Verdict {
	if m.times != nil {
		return m.unixTime(float64(n))
	}
	if m.numbers == nil {
		return m.intMember(n)
	}
	for i := range m.numbers {
		if m.holds(m.numbers[i].compareInt(n)) {
			return Matched
		}
	}
	return Missed
}

// Float judges a floating-point number. NaN and the infinities are none.
func (m *Matcher) Float(x float64) Verdict {
	if m.times != nil {
		return m.unixTime(x)
	}
	if m.numbers == nil {
		return m.floatMember(x)
	}
	if math.IsNaN(x) || math.IsInf(x, 0) {
		return WrongType
	}
	for i := range m.numbers {
		if m.holds(m.numbers[i].compareFloat(x)) {
			return Matched
		}
	}
	return Missed
}

// holds says whether the attribute stands to the value as the operator asks. c is
// below 0 when it is smaller.
func (m *Matcher) holds(c int) bool {
	switch m.operator {
	case donav1.Condition_OPERATOR_NUM_LT, donav1.Condition_OPERATOR_SEMVER_LT, donav1.Condition_OPERATOR_BEFORE:
		return c < 0
	case donav1.Condition_OPERATOR_NUM_LE, donav1.Condition_OPERATOR_SEMVER_LE:
		return c <= 0
	case donav1.Condition_OPERATOR_NUM_EQ, donav1.Condition_OPERATOR_SEMVER_EQ:
		return c == 0
	case donav1.Condition_OPERATOR_NUM_GT, donav1.Condition_OPERATOR_SEMVER_GT, donav1.Condition_OPERATOR_AFTER:
		return c > 0
	}
	return c >= 0
}
