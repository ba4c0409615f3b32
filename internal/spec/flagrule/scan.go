package flagrule

import (
	"fmt"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	arrow      = "->"
	ignoreCase = "/i"
)

// scanner holds the unread part of a rule, without leading space. After the first error
// it is empty, which ends every loop.
type scanner struct {
	rest string
	err  error
	read func(path string) ([]string, error) // for in_file; nil except in ResolveFiles
}

func (s *scanner) fail(format string, args ...any) {
	if s.err == nil {
		s.err = fmt.Errorf(format, args...)
	}
	s.rest = ""
}

// take consumes n bytes and the space after them.
func (s *scanner) take(n int) string {
	text := s.rest[:n]
	s.rest = strings.TrimSpace(s.rest[n:])
	return strings.TrimSpace(text)
}

// peek returns the next word, which ends at a space, an arrow or a character in stop.
// The characters in stop must be ASCII.
func (s *scanner) peek(stop string) string {
	// A list can have megabytes, so this makes one lookup for most characters.
	special := [utf8.RuneSelf]bool{' ': true, '\t': true, '\n': true, '\v': true, '\f': true, '\r': true}
	special[arrow[0]] = true
	for _, r := range stop {
		special[r] = true
	}
	for i, r := range s.rest {
		if r < utf8.RuneSelf && !special[r] {
			continue
		}
		if unicode.IsSpace(r) || strings.ContainsRune(stop, r) || strings.HasPrefix(s.rest[i:], arrow) {
			return s.rest[:i]
		}
	}
	return s.rest
}

func (s *scanner) symbol(text string) bool {
	return strings.HasPrefix(s.rest, text) && s.take(len(text)) != ""
}

func (s *scanner) keyword(text string) bool {
	word := s.peek("")
	return strings.EqualFold(word, text) && s.take(len(word)) != ""
}

func (s *scanner) atQuote() bool  { return strings.HasPrefix(s.rest, `"`) }
func (s *scanner) atResult() bool { return s.rest == "" || strings.HasPrefix(s.rest, arrow) }

// word consumes a word or a quoted string.
func (s *scanner) word(stop string) string {
	if !s.atQuote() {
		return s.take(len(s.peek(stop)))
	}
	quoted, err := strconv.QuotedPrefix(s.rest)
	if err != nil {
		s.fail(`unterminated quote or invalid escape; write a backslash as \\`)
	}
	text, _ := strconv.Unquote(s.take(len(quoted)))
	if !utf8.ValidString(text) {
		s.fail("%.40q is not valid UTF-8", text)
	}
	return text
}

// values consumes a list separated by commas.
func (s *scanner) values(operator donav1.Condition_Operator) (values []string) {
	// "and" followed by a condition is not a value, but the country code AND is.
	if ahead := *s; s.atResult() || ahead.keyword("and") && ahead.peek(",") != "" && !isAnd(ahead.peek(",")) {
		s.fail("a value is missing after the operator")
	}
	for s.err == nil {
		values = append(values, s.value(operator))
		if !s.symbol(",") {
			break
		}
		if s.atResult() {
			s.fail("a value is missing after the comma; write a,b without a comma at the end")
		}
	}
	return values
}

// value consumes a quoted string, or the words up to a comma, an arrow or "and".
func (s *scanner) value(operator donav1.Condition_Operator) string {
	if s.atQuote() {
		return s.word("")
	}
	start := s.rest
	for word := s.peek(","); word != "" && (s.rest == start || !isAnd(word)); word = s.peek(",") {
		s.take(len(word))
	}
	value := strings.TrimSpace(start[:len(start)-len(s.rest)])
	if value == "" {
		s.fail(`empty value; use "" for an empty string`)
	} else if err := checkUnquoted(value, s.rest, operator); err != nil {
		s.fail("value %.60q %v; if it is one value, put it in double quotes", value, err)
	}
	return value
}

// checkUnquoted rejects a value that is a mistake in the syntax around it.
func checkUnquoted(value, rest string, operator donav1.Condition_Operator) error {
	for _, word := range strings.Fields(value)[1:] {
		if isKeyword(word) || strings.HasSuffix(word, "%") || strings.HasPrefix(word, "segment(") || strings.HasPrefix(word, "flag(") {
			return fmt.Errorf(`contains %.20q: separate values with commas (a,b), join conditions with "and", and write alternatives as separate rules`, word)
		}
	}
	return CheckUnquoted(value, rest, operator)
}

func isAnd(word string) bool { return strings.EqualFold(word, "and") || word == "&&" }

func isKeyword(word string) bool {
	return operatorOf(word) != 0 || isAnd(word) || strings.EqualFold(word, "or") || word == "||"
}

var operatorSymbols = map[string]string{
	"=": "IN", "==": "IN", "!=": "NOT_IN", "<": "NUM_LT", "<=": "NUM_LE", ">": "NUM_GT", ">=": "NUM_GE",
	"IN_FILE": "IN", "NOT_IN_FILE": "NOT_IN",
}

func operatorName(word string) string {
	return strings.ToUpper(strings.ReplaceAll(strings.TrimSuffix(word, ignoreCase), "-", "_"))
}

// operatorOf returns 0 if word is not an operator.
func operatorOf(word string) donav1.Condition_Operator {
	name := operatorName(word)
	if spelled, ok := operatorSymbols[name]; ok {
		name = spelled
	}
	return donav1.Condition_Operator(donav1.Condition_Operator_value["OPERATOR_"+name])
}
