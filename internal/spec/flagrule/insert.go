package flagrule

import (
	"errors"
	"slices"
	"strconv"
	"strings"
	"unicode"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file adds values to a rule that is being typed, and so need not parse.

// An Insertion is a rule with new values.
type Insertion struct {
	Before, After string   // the rule, divided after the new values
	Added         int      // without those that the list already had
	Widened       []string // the values that were replaced although only a part was selected
	AssumedUnit   bool     // the condition was empty, so it now tests @unit
}

type span struct{ start, end int }

// draftCondition has the positions of a condition's parts, as far as they exist.
type draftCondition struct {
	span     // up to the next "and" or the arrow
	head     []span
	operator donav1.Condition_Operator // the last word of head; 0 if there is none yet
	values   []span
}

// InsertValues adds values to the list of the condition at the selection. They replace the values
// that the selection touches. A cursor inside a value stands for its end, so no value is split or
// joined with another.
func InsertValues(before, selected, after string, values []string) (Insertion, error) {
	text, at := before+selected+after, span{len(before), len(before + selected)}
	c, err := conditionAt(text, at.start)
	if err != nil {
		return Insertion{}, err
	}
	if at.end > at.start && !c.listContains(at) {
		if !c.isReplacedBy(text, at) {
			return Insertion{}, errors.New("the selection has more than values; select only values, or a whole condition")
		}
		return InsertValues(before+" ", "", after, values)
	}
	if c.operator == donav1.Condition_OPERATOR_EXISTS {
		return Insertion{}, errors.New("the operator exists has no values; use in")
	}
	var result Insertion
	opening, err := c.opening(text)
	if err != nil {
		return result, err
	}
	var left, right []string
	present := map[string]bool{}
	for _, v := range c.values {
		written := text[v.start:v.end]
		switch {
		case at.end > at.start && v.start < at.end && v.end > at.start:
			if v.start < at.start || v.end > at.end {
				result.Widened = append(result.Widened, written)
			}
			continue
		case v.start < at.start:
			left = append(left, written)
		default:
			right = append(right, written)
		}
		present[unquote(written)] = true
	}
	for _, value := range values {
		if !present[value] {
			left = append(left, formatValue(value, c.operator))
			result.Added++
		}
	}
	result.AssumedUnit = len(c.head) == 0
	result.Before = strings.TrimSpace(strings.TrimSpace(text[:c.start])+" "+opening) + " " + strings.Join(left, ",")
	result.After = strings.Join(right, ",")
	if len(left) > 0 && len(right) > 0 {
		result.After = "," + result.After
	}
	if rest := text[c.end:]; rest != "" {
		result.After += " " + rest
	}
	return result, nil
}

func unquote(written string) string {
	if value, err := strconv.Unquote(written); err == nil && written[0] == '"' {
		return value
	}
	return written
}

func (c draftCondition) listContains(at span) bool {
	return c.operator != 0 && at.start >= c.head[len(c.head)-1].end && at.end <= c.end
}

// isReplacedBy reports whether a selection begins with the condition, and ends with a condition or the rule.
func (c draftCondition) isReplacedBy(text string, at span) bool {
	next := nextToken(text, at.end)
	word := text[next.start:next.end]
	beforeAnd := isAnd(word) && next.start > at.end
	endsCondition := word == "" || word == arrow || beforeAnd
	return endsCondition && strings.TrimSpace(text[min(c.start, at.start):at.start]) == ""
}

// opening returns the text before the values, and completes it if necessary.
func (c draftCondition) opening(text string) (string, error) {
	if len(c.head) == 0 {
		return Unit + " in", nil
	}
	written := text[c.head[0].start:c.head[len(c.head)-1].end]
	if c.operator != 0 {
		return written, nil
	}
	if _, err := ParseConditions(written + " in a"); err == nil && !strings.Contains(written, ",") {
		return written + " in", nil
	}
	return "", errors.New(`this condition has no list of values; paste after "in", as in "@unit in"`)
}

// conditionAt returns the condition that includes a position.
func conditionAt(text string, at int) (draftCondition, error) {
	var c draftCondition
	afterComma := true
	for t := nextToken(text, 0); t.start < len(text); t = nextToken(text, t.end) {
		word := text[t.start:t.end]
		// As in the parser, "and" is a value where one is missing, unless a condition follows it.
		next := nextToken(text, t.end)
		endsValue := slices.Contains([]string{"", ",", arrow, "and", "&&"}, strings.ToLower(text[next.start:next.end]))
		isValue := c.operator != 0 && afterComma && endsValue
		switch {
		case word == arrow && at > t.start:
			return c, errors.New(`the cursor is in the rule's result; put it in a list of values, before "->"`)
		case word == arrow, isAnd(word) && !isValue && at <= t.start:
			c.end = t.start
			return c, nil
		case isAnd(word) && !isValue:
			c, afterComma = draftCondition{span: span{start: t.end}}, true
		case c.operator == 0:
			c.head = append(c.head, t)
			if len(c.head) > 1 {
				c.operator = operatorOf(word)
			}
		case word == ",":
			afterComma = true
		case word[0] == '"' && unquote(word) == word:
			return c, errors.New("a value has no closing quotation mark; add or remove it first")
		case afterComma:
			c.values, afterComma = append(c.values, t), false
		default:
			c.values[len(c.values)-1].end = t.end
		}
	}
	c.end = len(text)
	return c, nil
}

// nextToken finds the next word, quoted string, comma or arrow. It is empty at the end of text.
func nextToken(text string, from int) span {
	s := scanner{rest: strings.TrimLeftFunc(text[from:], unicode.IsSpace)}
	start, token := len(text)-len(s.rest), s.peek(",")
	quoted, err := strconv.QuotedPrefix(s.rest)
	switch {
	case s.atQuote() && err == nil:
		token = quoted
	case strings.HasPrefix(s.rest, arrow):
		token = arrow
	case strings.HasPrefix(s.rest, ","):
		token = ","
	}
	return span{start, start + len(token)}
}

// IsSyntax reports whether text that is pasted between before and after belongs to the rule as it
// is written: conditions, a whole rule or a result. Otherwise it is a column of values.
func IsSyntax(before, pasted, after string) bool {
	if _, err := conditionAt(before+after, len(before)); err != nil {
		_, result, inResult := strings.Cut(before, arrow)
		return inResult && (strings.TrimSpace(result+after) == "" || strings.ContainsAny(result, `{["`))
	}
	if strings.Contains(pasted, " "+arrow) {
		return true
	}
	hasKeyword := false
	for line := range strings.Lines(pasted) {
		words := strings.Fields(line)
		isCall := strings.HasPrefix(line, "segment(") || strings.HasPrefix(line, "flag(")
		if isCall || len(words) > 1 && slices.ContainsFunc(words, isKeyword) {
			hasKeyword = true
		}
	}
	parses := func(text string) bool {
		conditions, _, _ := strings.Cut(text, arrow)
		_, err := ParseConditions(conditions)
		return err == nil
	}
	return hasKeyword && (parses(pasted) || parses(before+pasted+after))
}

// ListedValues returns the values of text in the form a,b, or nil for any other text.
func ListedValues(text string) []string {
	s := scanner{rest: strings.TrimSpace(text)}
	values := s.values(donav1.Condition_OPERATOR_IN)
	if s.err != nil || s.rest != "" || len(values) < 2 {
		return nil
	}
	return values
}
