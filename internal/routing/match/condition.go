package match

import (
	"cmp"
	"fmt"

	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Compiler prepares the conditions of one flag, which share the limit of MaxPatterns.
// The zero value is ready. Prepare all conditions before using their matchers.
type Compiler struct{ stepsLeft *int }

// Condition prepares the operator and values of a condition on an attribute. It does not
// apply negation.
func (c *Compiler) Condition(condition *donav1.Condition) (*Matcher, *Error) {
	op, values := cmp.Or(condition.GetOperator(), donav1.Condition_OPERATOR_IN), condition.GetValues()
	if _, known := donav1.Condition_Operator_name[int32(op)]; !known {
		return nil, &Error{"operator", fmt.Sprintf("is %d, which is unknown", op)}
	}
	m := &Matcher{operator: op, fold: condition.GetIgnoreCase()}
	if m.fold && op > donav1.Condition_OPERATOR_CONTAINS && op != donav1.Condition_OPERATOR_MATCHES {
		return nil, &Error{"ignore_case", "applies only to string operators, not to " + name(op)}
	}
	if cached := cachedMatcher(condition, m); cached != nil {
		return cached, nil
	}
	if c.stepsLeft == nil {
		c.stepsLeft = new(MaxPatterns)
	}
	before, most := *c.stepsLeft, MaxValues
	if membership(op) {
		most = flagrule.MaxListValues
	}
	if err := m.addAll(values, most, c.stepsLeft); err != nil {
		*c.stepsLeft = before
		return nil, err
	}
	if membership(op) {
		m.addStrings(values)
		m.addScalars(values)
		cacheMatcher(condition, m)
	}
	return m, nil
}

func verdict(matched bool) Verdict {
	if matched {
		return Matched
	}
	return Missed
}
