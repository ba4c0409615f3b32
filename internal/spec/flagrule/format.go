package flagrule

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Format writes a rule in the syntax of [Parse], or of [ParseConditions] if it is a
// segment's.
func Format(t *donav1.TargetingRule) string {
	text := FormatConditions(Conditions(t)...)
	if t.GetVariant() != "" {
		return text + " -> " + t.GetVariant()
	}
	separator := " -> split "
	for _, share := range t.GetSplit() {
		text += fmt.Sprintf("%s%s=%d", separator, quote(share.GetVariant(), "="), share.GetWeight())
		separator = ","
	}
	return text + formatBucketing(t.GetBucketing())
}

// FormatConditions writes conditions in the syntax of [ParseConditions].
func FormatConditions(conditions ...*donav1.Condition) string {
	parts := make([]string, len(conditions))
	for i, c := range conditions {
		if parts[i] = formatTest(c); c.GetNegate() {
			parts[i] = "not " + parts[i]
		}
	}
	return strings.Join(parts, " and ")
}

func formatTest(c *donav1.Condition) string {
	var text string
	switch subject := c.GetSubject().(type) {
	case *donav1.Condition_BasisPoints:
		return fmt.Sprintf("%g%%%s", float64(subject.BasisPoints)/100, formatBucketing(c.GetBucketing()))
	case *donav1.Condition_Segment:
		return "segment(" + subject.Segment + ")"
	case *donav1.Condition_Flag:
		text = "flag(" + subject.Flag + ") in"
	default:
		name := c.GetAttribute()
		if text = quote(name, "%!"); isKeyword(name) || strings.EqualFold(name, "not") {
			text = strconv.Quote(name)
		}
		operator := cmp.Or(c.GetOperator(), donav1.Condition_OPERATOR_IN)
		if text += " " + strings.ToLower(strings.TrimPrefix(operator.String(), "OPERATOR_")); c.GetIgnoreCase() {
			text += ignoreCase
		}
	}
	values := make([]string, len(c.GetValues()))
	for i, v := range c.GetValues() {
		values[i] = formatValue(v, c.GetOperator())
	}
	return strings.TrimSpace(text + " " + strings.Join(values, ","))
}

func formatValue(value string, operator donav1.Condition_Operator) string {
	if summary, ok := strings.CutPrefix(value, summaryMark); ok {
		return summary
	}
	if IsPlain(value) {
		return value
	}
	if text := quote(value, ""); text != value || Suspicion(value, "", operator) == "" {
		return text
	}
	return strconv.Quote(value)
}

func formatBucketing(b *donav1.Bucketing) (text string) {
	if b.GetAttribute() != "" {
		text += " by " + quote(b.GetAttribute(), "")
	}
	if b.GetSalt() != "" {
		text += " salt " + quote(b.GetSalt(), "")
	}
	if b.GetUnleash() {
		text += " hash unleash"
	}
	return text
}

// quote quotes a word that could be read as syntax or contains a special character.
func quote(word, special string) string {
	quoted := strconv.Quote(word)
	escaped := len(quoted) > len(word)+2+strings.Count(word, `\`)
	isSyntax := strings.Contains(word, arrow) || strings.ContainsAny(word, ", ()[]{}"+OtherQuotes+special)
	if word == "" || escaped || isSyntax {
		return quoted
	}
	return word
}

// TypeName is a flag type as the CLI spells it.
func TypeName(t donav1.FlagType) string {
	if t == donav1.FlagType_FLAG_TYPE_UNSPECIFIED {
		return "routing"
	}
	return strings.ToLower(strings.TrimPrefix(t.String(), "FLAG_TYPE_"))
}
