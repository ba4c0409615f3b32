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
	integers          []int64   // sorted
	wholes            []whole   // sorted; beyond int64
	floats            []float64 // sorted; without those written as an int64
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
			m.addNumber(n)
		}
	}
	slices.Sort(m.integers)
	slices.SortFunc(m.wholes, whole.compare)
	slices.Sort(m.floats)
}

func (m *Matcher) addNumber(n number) {
	if n.plain && n.small {
		m.integers = append(m.integers, n.n)
	} else if n.plain {
		m.wholes = append(m.wholes, n.floor)
	}
	if n.binary {
		m.floats = append(m.floats, n.below)
	}
}

func (m *Matcher) noNumbers() bool { return m.integers == nil && m.wholes == nil && m.floats == nil }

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
	if m.noNumbers() {
		return m.otherType()
	}
	_, found := slices.BinarySearch(m.integers, n)
	return m.member(found)
}

// BigInt tests an integer that does not fit an int64, written as in JSON.
func (m *Matcher) BigInt(text string) Verdict {
	w, kind := scanNumber(text)
	switch {
	case m.numbers != nil:
		return m.Text(text)
	case m.noNumbers(), kind != wholeNumber:
		return m.otherType()
	}
	_, found := slices.BinarySearchFunc(m.wholes, w, whole.compare)
	return m.member(found)
}

func (m *Matcher) floatMember(x float64) Verdict {
	switch {
	case m.noNumbers(), math.IsNaN(x), math.IsInf(x, 0):
		return m.otherType()
	case x == math.Trunc(x) && x >= -(1<<63) && x < 1<<63:
		return m.intMember(int64(x))
	}
	_, found := slices.BinarySearch(m.floats, x)
	return m.member(found)
}
