package match

import (
	"math"
	"slices"
	"strconv"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// scalars are the values of IN or NOT_IN that spell a boolean or a number. Without one
// of its type, an attribute has the wrong type: "country not_in CH" does not match 41.
type scalars struct {
	hasTrue, hasFalse bool
	integers          []int64  // sorted
	others            []number // not written as an int64
}

// Scalars prepares an IN, NOT_IN or EXISTS rule, for which Compile returns no Matcher.
func Scalars(r *donav1.TargetingRule) *Matcher {
	m := &Matcher{operator: donav1.Condition_Operator(r.GetOperator())}
	m.addStrings(r.GetValues())
	m.addScalars(r.GetValues())
	return m
}

func (m *Matcher) addScalars(values []string) {
	for _, v := range values {
		m.hasTrue, m.hasFalse = m.hasTrue || strings.EqualFold(v, "true"), m.hasFalse || strings.EqualFold(v, "false")
		if _, kind := scanNumber(v); kind == noNumber {
			continue
		}
		if n, err := strconv.ParseInt(v, 10, 64); err == nil {
			m.integers = append(m.integers, n)
		} else if n, ok := parseNumber(v); ok {
			m.others = append(m.others, n)
		}
	}
	slices.Sort(m.integers)
}

func (m *Matcher) member(found bool) Verdict {
	return verdict(found != (m.operator == donav1.Condition_OPERATOR_NOT_IN))
}

// Bool tests a boolean attribute.
func (m *Matcher) Bool(b bool) Verdict {
	if !m.hasTrue && !m.hasFalse {
		return m.otherType()
	}
	return m.member(b && m.hasTrue || !b && m.hasFalse)
}

func (m *Matcher) otherType() Verdict {
	if m.operator == donav1.Condition_OPERATOR_EXISTS {
		return Matched
	}
	return WrongType
}

func (m *Matcher) intMember(n int64) Verdict {
	if m.integers == nil && m.others == nil {
		return m.otherType()
	}
	_, found := slices.BinarySearch(m.integers, n)
	return m.member(found || slices.ContainsFunc(m.others, func(v number) bool { return v.compareInt(n) == 0 }))
}

// BigInt tests an integer that does not fit an int64, written as in JSON.
func (m *Matcher) BigInt(text string) Verdict {
	w, kind := scanNumber(text)
	switch {
	case m.numbers != nil:
		return m.Text(text)
	case m.integers == nil && m.others == nil, kind != wholeNumber:
		return m.otherType()
	}
	return m.member(slices.ContainsFunc(m.others, func(v number) bool { return v.compareWhole(w) == 0 }))
}

func (m *Matcher) floatMember(x float64) Verdict {
	switch {
	case m.integers == nil && m.others == nil, math.IsNaN(x), math.IsInf(x, 0):
		return m.otherType()
	case x == math.Trunc(x) && x >= -(1<<63) && x < 1<<63:
		return m.intMember(int64(x))
	}
	return m.member(slices.ContainsFunc(m.others, func(v number) bool { return v.compareFloat(x) == 0 }))
}
