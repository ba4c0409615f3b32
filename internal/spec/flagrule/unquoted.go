package flagrule

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"unicode"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// This file finds likely mistakes in flag rules. The rule parser, the
// host and the CLI call it. The parser accepts input that can work as written, because a flag may
// already have it. The host and the CLI reject it in a new rule.

// OtherQuotes are the quotation marks that the rule syntax does not recognize.
const OtherQuotes = rejectedQuotes + "`’‚”«»‹›「"

const (
	rejectedQuotes  = "'‘“„"
	otherSeparators = ";|，、；،"
	openers         = "[({"
	closers         = "])}"
)

var (
	quotedText = regexp.MustCompile(`"(?:[^"\\]|\\.)*"`)
	// providerID matches a user ID such as auth0|5f7c8ec7.
	providerID = regexp.MustCompile(`^[a-z][a-z0-9-]*\|[0-9a-f]{6,}$`)
	// reference matches a variable or command that no shell has expanded, or a file's name.
	reference = regexp.MustCompile(`^\$([({]|[A-Za-z_]+$)|^([@<]|file[(:]).*\.(txt|csv)\)?$`)
)

// IsPlain is a shortcut for the values that make up long lists: UUIDs, numbers and email addresses.
func IsPlain(value string) bool {
	for i, c := range []byte(value) {
		alphanumeric := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		if !alphanumeric && (i == 0 || c != '-' && c != '_' && c != '.' && c != '@') {
			return false
		}
	}
	return value != ""
}

// CheckUnquoted rejects a value that is a mistake in the syntax around it. rest is the text of
// the rule after the value.
func CheckUnquoted(value, rest string, operator donav1.Condition_Operator) error {
	unclosed := func(p string) bool { return strings.Count(value, p[:1]) > strings.Count(value, p[1:]) }
	var problem string
	switch {
	case IsPlain(value):
		return nil
	case operator == donav1.Condition_OPERATOR_MATCHES && unclosed("{}"): // RE2 rejects the other brackets itself
		return errors.New("has an unclosed bracket, since a comma ends a value")
	case operator <= donav1.Condition_OPERATOR_NOT_IN && slices.ContainsFunc([]string{"{}", "[]", "()"}, unclosed):
		problem = "has an unclosed bracket"
	case strings.IndexAny(value, rejectedQuotes) == 0:
		problem = `starts with a quotation mark other than "`
	case looksLikeList(value, operator) && (strings.ContainsAny(value, "\r\n") || isBracketedList(value, operator)),
		isFragment(operator) && strings.IndexAny(value, openers) == 0 && !strings.ContainsAny(value, closers) && closesList(rest):
		problem = "looks like a list"
	default:
		return nil
	}
	return fmt.Errorf("%s: %s", problem, CommaForm(value+" "+rest))
}

// isBracketedList tells [CH] and ("CH") from values such as (none) and the suffix [bot].
func isBracketedList(value string, operator donav1.Condition_Operator) bool {
	enclosed := strings.IndexAny(value, openers) == 0 && strings.LastIndexAny(value, closers) == len(value)-1
	return enclosed && (value[0] == '[' && !isFragment(operator) || strings.ContainsAny(value, `"'|`))
}

// Suspicion returns why a valid value may be a mistake if it is written without quotes, or "".
// rest is the next value, for the suggestion.
func Suspicion(value, rest string, operator donav1.Condition_Operator) string {
	switch {
	case IsPlain(value):
	case operator <= donav1.Condition_OPERATOR_NOT_IN && reference.MatchString(value):
		return "looks like a variable or a file: list the values (a,b), or read them with in_file PATH or not_in_file PATH"
	case looksLikeList(value, operator):
		return "looks like a list: for several values, " + CommaForm(value)
	case strings.IndexAny(value, OtherQuotes) == 0:
		return `starts with a quotation mark other than ": ` + CommaForm(value+" "+rest)
	case strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) && !unicode.IsSpace(r) }):
		return "contains an invisible character"
	}
	return ""
}

// RuleWarning describes the first suspicious unquoted value in the text of a rule, or returns "".
// conditions were parsed from that text.
func RuleWarning(text string, conditions []*donav1.Condition) string {
	unquoted := sync.OnceValue(func() string { return quotedText.ReplaceAllString(text, "\x00") })
	for _, c := range conditions {
		for i, value := range c.Values {
			next := strings.Join(c.Values[i+1:min(i+2, len(c.Values))], "")
			if why := Suspicion(value, next, c.Operator); why != "" && value == strings.TrimSpace(value) && strings.Contains(unquoted(), value) {
				return fmt.Sprintf("value %.60q %s; it is one literal value; if that is intended, put it in double quotes", value, why)
			}
		}
	}
	return ""
}

// isFragment reports whether an operator's values are parts of a string, in which a
// bracket need not be closed.
func isFragment(operator donav1.Condition_Operator) bool {
	return operator >= donav1.Condition_OPERATOR_STARTS_WITH && operator <= donav1.Condition_OPERATOR_CONTAINS
}

// closesList reports whether the values at the start of text contain a closing bracket.
func closesList(text string) bool {
	return strings.HasPrefix(text, ",") && strings.ContainsAny(valuesIn(text), closers)
}

// looksLikeList reports whether a value is a list in a notation other than a,b.
func looksLikeList(value string, operator donav1.Condition_Operator) bool {
	switch operator {
	case donav1.Condition_OPERATOR_BEFORE, donav1.Condition_OPERATOR_AFTER: // a time has spaces, and is validated
		return false
	case donav1.Condition_OPERATOR_MATCHES:
		return strings.ContainsAny(value, "\r\n") || len(value) > 4 && strings.HasPrefix(value, `["`) && strings.HasSuffix(value, `"]`)
	}
	return strings.IndexAny(value, openers) == 0 && strings.ContainsAny(value, closers) || strings.HasPrefix(value, `\"`) ||
		strings.ContainsFunc(value, unicode.IsSpace) || strings.ContainsAny(value, otherSeparators) && !providerID.MatchString(value)
}

var endOfValues = regexp.MustCompile(`(?i)->|\s(and|&&)\s`)

// valuesIn returns the start of text, up to the end of its condition.
func valuesIn(text string) string { return endOfValues.Split(text[:min(len(text), 4096)], 2)[0] }

// CommaForm shows how to write the list at the start of text.
func CommaForm(text string) string {
	words := strings.FieldsFunc(valuesIn(text), func(r rune) bool {
		return !strconv.IsPrint(r) || strings.ContainsRune(` ,"\`+OtherQuotes+otherSeparators+openers+closers, r)
	})
	words = slices.DeleteFunc(words, func(word string) bool { return word == "-" })
	if len(words) == 0 {
		words = []string{"a", "b"}
	} else if len(words) > 3 {
		words = append(words[:3], "...")
	}
	return fmt.Sprintf("write values with only commas between them, as in %.130s", strings.Join(words, ","))
}
