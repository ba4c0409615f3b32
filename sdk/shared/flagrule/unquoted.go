package flagrule

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	otherQuotes     = "'`‘’‚“”„«»‹›「"
	otherSeparators = ";|，、；،"
	openers         = "[({"
	closers         = "])}"
)

var (
	// providerID matches a user ID such as auth0|5f7c8ec7.
	providerID = regexp.MustCompile(`^[a-z][a-z0-9-]*\|[0-9a-f]{6,}$`)
	// reference matches a variable or command that no shell has expanded, or a file's name.
	reference = regexp.MustCompile(`^\$([({]|[A-Za-z_]+$)|^([@<]|file[(:]).*\.(txt|csv)\)?$`)
)

// isPlain is a shortcut for the values that make up long lists: UUIDs, numbers and email addresses.
func isPlain(value string) bool {
	for i, c := range []byte(value) {
		alphanumeric := c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z' || c >= '0' && c <= '9'
		if !alphanumeric && (i == 0 || c != '-' && c != '_' && c != '.' && c != '@') {
			return false
		}
	}
	return value != ""
}

// checkUnquoted rejects a value that is more likely a mistake in the syntax around it.
// rest is the text of the rule after the value.
func checkUnquoted(value, rest string, operator donav1.Condition_Operator) error {
	if isPlain(value) {
		return nil
	}
	for _, word := range strings.Fields(value)[1:] {
		if isKeyword(word) || strings.HasSuffix(word, "%") || strings.HasPrefix(word, "segment(") || strings.HasPrefix(word, "flag(") {
			return fmt.Errorf(`contains %.20q: separate values with commas (a,b), join conditions with "and", and write alternatives as separate rules`, word)
		}
	}
	unclosed := func(p string) bool { return strings.Count(value, p[:1]) > strings.Count(value, p[1:]) }
	var problem string
	switch {
	case operator == donav1.Condition_OPERATOR_MATCHES && unclosed("{}"): // RE2 rejects the other brackets itself
		return errors.New("has an unclosed bracket, since a comma ends a value")
	case operator <= donav1.Condition_OPERATOR_NOT_IN && reference.MatchString(value):
		return errors.New("looks like a variable or a file: list the values (a,b), or read them with in_file PATH or not_in_file PATH")
	case operator <= donav1.Condition_OPERATOR_NOT_IN && slices.ContainsFunc([]string{"{}", "[]", "()"}, unclosed):
		problem = "has an unclosed bracket"
	case strings.IndexAny(value, otherQuotes) == 0:
		problem = `starts with a quotation mark other than "`
	case looksLikeList(value, operator), isFragment(operator) && strings.IndexAny(value, openers) == 0 && closesList(rest):
		problem = "looks like a list"
	case strings.ContainsFunc(value, func(r rune) bool { return !unicode.IsPrint(r) && !unicode.IsSpace(r) }):
		return errors.New("contains an invisible character")
	default:
		return nil
	}
	return fmt.Errorf("%s: %s", problem, commaForm(value+" "+rest))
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

// commaForm shows how to write the list at the start of text.
func commaForm(text string) string {
	words := strings.FieldsFunc(valuesIn(text), func(r rune) bool {
		return !strconv.IsPrint(r) || strings.ContainsRune(` ,"\`+otherQuotes+otherSeparators+openers+closers, r)
	})
	words = slices.DeleteFunc(words, func(word string) bool { return word == "-" })
	if len(words) == 0 {
		words = []string{"a", "b"}
	} else if len(words) > 3 {
		words = append(words[:3], "...")
	}
	return fmt.Sprintf("write values with only commas between them, as in %.130s", strings.Join(words, ","))
}
