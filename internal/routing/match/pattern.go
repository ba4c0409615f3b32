package match

import (
	"errors"
	"fmt"
	"regexp"
	"regexp/syntax"
)

// maxPatternWork bounds the steps of all patterns of a flag times the length of an
// attribute, which is what evaluating the flag costs at worst. 2 KiB always fit.
const maxPatternWork = MaxPatterns * 2048

// TooLong reports whether an attribute of that many bytes is too long for the patterns of a
// flag. Such an attribute has the wrong type, so that it cannot satisfy a negated condition.
func (m *Matcher) TooLong(length int) bool {
	return m.patterns != nil && int64(length)*int64(MaxPatterns-*m.stepsLeft) > maxPatternWork
}

// parsePattern compiles an RE2 pattern when its program is not longer than left, and
// takes its length off.
func parsePattern(s string, left *int) (p *regexp.Regexp, wrong string) {
	tree, err := syntax.Parse(s, syntax.Perl)
	if err != nil {
		var e *syntax.Error
		if errors.As(err, &e) {
			return nil, fmt.Sprintf("not an RE2 pattern: %s: %s", e.Code, quote(e.Expr))
		}
		return nil, "not an RE2 pattern"
	}
	n := steps(tree)
	if n > *left {
		return nil, fmt.Sprintf("pattern expands to %d steps; the limit for all patterns of a flag is %d, of which %d are left", n, MaxPatterns, *left)
	}
	p, err = regexp.Compile(s)
	if err != nil { // the same parser said yes
		return nil, "not an RE2 pattern"
	}
	*left -= n
	return p, ""
}

// steps is about how many instructions a pattern compiles to. It is found without
// compiling, since a pattern of ten bytes can stand for a thousand instructions.
func steps(re *syntax.Regexp) int {
	n := 0
	for _, sub := range re.Sub {
		n += steps(sub)
	}
	switch re.Op {
	case syntax.OpLiteral:
		return len(re.Rune)
	case syntax.OpConcat:
		return n
	case syntax.OpAlternate:
		return n + len(re.Sub) - 1
	case syntax.OpCapture:
		return n + 2
	case syntax.OpRepeat:
		if re.Max < 0 {
			return (n+1)*max(re.Min, 1) + 1
		}
		return n*re.Max + re.Max - re.Min
	}
	return n + 1
}
