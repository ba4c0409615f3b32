package flagrule

import (
	"math"
	"strconv"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/text/semver"
	"github.com/dodona-project/dodona/internal/text/units"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	ruleForm      = `expected "ATTRIBUTE OPERATOR VALUE,... -> VARIANT"`
	conditionForm = `expected "ATTRIBUTE OPERATOR VALUE,...", such as "@unit in u1,u2"`
	splitForm     = `expected "split VARIANT=WEIGHT,..."`

	operatorList = "the operators are in (=), not_in (!=), starts_with, ends_with, contains, matches, exists, " +
		"<, <=, >, >=, num_eq, semver_eq (also _lt, _le, _gt, _ge), before, after and cidr"
)

// Parse reads a targeting rule. It checks only the syntax:
//
//	rule      = condition {"and" condition} "->" (VARIANT | split)
//	condition = ["not"] (ATTRIBUTE OPERATOR["/i"] [values] | "segment(" NAME ")" |
//	            "flag(" NAME ")" ["in" values] | PERCENT "%" bucketing)
//	split     = "split" VARIANT "=" WEIGHT {"," VARIANT "=" WEIGHT} bucketing
//	bucketing = ["by" ATTRIBUTE] ["salt" SALT] ["hash unleash"]
//
// The rule has the single-attribute form, which every client understands, if it fits.
func Parse(text string) (*donav1.TargetingRule, error) {
	s := scanner{rest: strings.TrimSpace(text)}
	t := &donav1.TargetingRule{Conditions: s.conditions(ruleForm)}
	if !s.symbol(arrow) || s.rest == "" {
		s.fail(`no variant after "->": %s`, ruleForm)
	}
	if s.peek("") != s.rest && s.keyword("split") {
		t.Split, t.Bucketing = s.split(), s.bucketing()
	} else {
		t.Variant = s.take(len(s.rest))
	}
	if s.rest != "" {
		s.fail("unexpected %.40q: %s", s.rest, splitForm)
	}
	if s.err != nil {
		return nil, s.err
	}
	if c := t.Conditions[0]; len(t.Conditions) == 1 && t.Split == nil && isBasic(c) {
		t.Attribute, t.Operator, t.Values, t.Conditions = c.GetAttribute(), donav1.TargetingRule_Operator(c.Operator), c.Values, nil
	}
	return t, nil
}

func isBasic(c *donav1.Condition) bool {
	name := c.GetAttribute()
	return name != "" && name != Unit && name != Now && !c.Negate && !c.IgnoreCase && c.Operator <= donav1.Condition_OPERATOR_MATCHES && !IsLong(c)
}

// ParseConditions reads conditions joined by "and": a prerequisite or a segment's rule.
func ParseConditions(text string) ([]*donav1.Condition, error) {
	s := scanner{rest: strings.TrimSpace(text)}
	conditions := s.conditions(conditionForm)
	if s.rest != "" {
		s.fail(`unexpected "->": only conditions are allowed here`)
	}
	return conditions, s.err
}

func (s *scanner) conditions(form string) []*donav1.Condition {
	all := []*donav1.Condition{s.condition(form)}
	for s.keyword("and") || s.keyword("&&") {
		all = append(all, s.condition(`expected a condition after "and"; put a value that contains "and" in double quotes`))
	}
	if !s.atResult() {
		s.fail(`a comma (as in a,b), "and" or "->" is missing before %.40q`, s.rest)
	}
	return all
}

// condition consumes one condition. hint ends the message of a syntax error.
func (s *scanner) condition(hint string) *donav1.Condition {
	c := &donav1.Condition{}
	if ahead := *s; ahead.keyword("not") && operatorOf(ahead.peek("")) == 0 { // otherwise an attribute named "not"
		*s, c.Negate = ahead, true
	}
	quoted := s.atQuote()
	subject := s.word("")
	function, argument, _ := strings.Cut(subject, "(")
	argument, closed := strings.CutSuffix(argument, ")")
	switch {
	case subject == "":
		s.fail("%s", hint)
	case quoted:
		s.comparison(c, subject, hint)
	case function == "segment" && closed:
		c.Subject = &donav1.Condition_Segment{Segment: argument}
	case function == "flag" && closed:
		c.Subject, c.Values = &donav1.Condition_Flag{Flag: argument}, []string{"true"}
		if s.keyword("in") || s.keyword("=") || s.keyword("==") {
			c.Values = s.values(donav1.Condition_OPERATOR_IN)
		}
	case strings.HasSuffix(subject, "%") && operatorOf(s.peek("")) == 0, s.keyword("%"):
		c.Subject = &donav1.Condition_BasisPoints{BasisPoints: s.basisPoints(subject)}
		c.Bucketing = s.bucketing()
	case strings.ContainsAny(subject[:1], "(!") || function == "not" && function != subject:
		s.fail(`parentheses and "!" are not supported: use "not", and a segment to group conditions`)
	default:
		s.comparison(c, subject, hint)
	}
	return c
}

func (s *scanner) comparison(c *donav1.Condition, attribute, hint string) {
	word := s.word("")
	c.Subject, c.Operator, c.IgnoreCase = &donav1.Condition_Attribute{Attribute: attribute}, operatorOf(word), strings.HasSuffix(word, ignoreCase)
	switch {
	case word == "":
		s.fail("%s", hint)
	case strings.EqualFold(word, "not"):
		s.fail(`unknown operator "not": write not_in for "not in", or put "not" before the attribute`)
	case c.Operator == 0:
		s.fail("unknown operator %.40q: %s; %s", word, hint, operatorList)
	case strings.HasSuffix(operatorName(word), "_FILE"):
		c.Values = s.fileValues()
	case c.Operator != donav1.Condition_OPERATOR_EXISTS:
		c.Values = s.values(c.Operator)
	}
	if comparesVersions(c.Operator) {
		for i, value := range c.Values {
			c.Values[i] = semver.Normalize(value) // the only form that clients read
		}
	}
	if c.Operator != donav1.Condition_OPERATOR_BEFORE && c.Operator != donav1.Condition_OPERATOR_AFTER {
		return
	}
	for i, value := range c.Values {
		at, err := units.Time(value, time.UTC)
		if err != nil {
			s.fail("the time %v", err)
		}
		c.Values[i] = at.Format(time.RFC3339Nano)
	}
}

func (s *scanner) basisPoints(text string) uint32 {
	percent, err := units.Percent(text)
	points := math.Round(percent * 100)
	if err != nil || percent < 0 || percent > 100 || math.Abs(percent*100-points) > 1e-9*points {
		s.fail("a percentage must be between 0 and 100 with at most two decimals, got %.40q", text)
	}
	return uint32(points)
}

// split consumes relative weights, or percentages that add up to 100.
func (s *scanner) split() (shares []*donav1.SplitShare) {
	var percentages int
	var points uint32
	for more := true; more; more = s.symbol(",") {
		share := &donav1.SplitShare{Variant: s.word("=,")}
		if !s.symbol("=") {
			s.fail("%s", splitForm)
		}
		if weight := s.word(","); strings.HasSuffix(weight, "%") {
			share.Weight = s.basisPoints(weight)
			percentages, points = percentages+1, points+share.Weight
		} else if n, err := strconv.ParseUint(weight, 10, 32); err == nil {
			share.Weight = uint32(n)
		} else {
			s.fail("a weight must be a whole number or a percentage such as 0.5%%, got %.40q", weight)
		}
		shares = append(shares, share)
	}
	if percentages > 0 && (percentages != len(shares) || points != 10_000) {
		s.fail("if one weight of a split is a percentage, all must be, and they must add up to 100%%")
	}
	return shares
}

func (s *scanner) bucketing() *donav1.Bucketing {
	option := func(name string) (value string) {
		if s.keyword(name) {
			if value = s.word(""); value == "" {
				s.fail("a value is missing after %q", name)
			}
		}
		return value
	}
	attribute, salt, hash := option("by"), option("salt"), option("hash")
	if hash != "" && hash != "unleash" {
		s.fail(`hash must be "unleash", got %.40q`, hash)
	}
	if attribute+salt+hash == "" {
		return nil
	}
	return &donav1.Bucketing{Attribute: attribute, Salt: salt, Unleash: hash != ""}
}
