package flagrule

import (
	"fmt"
	"net/netip"
	"regexp"
	"strings"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

var (
	orderingOperator = regexp.MustCompile(`_([LG][TE]|BEFORE|AFTER)$`)
	groupedNumber    = regexp.MustCompile(`^-?\d{1,3}(,\d{2,3})*,\d{3}(\.\d+)?$`)
	decimalComma     = regexp.MustCompile(`^-?\d+,\d+$`)

	// delimitedPattern matches /PATTERN/ unless it could be a part of a path, such as /api/.
	delimitedPattern = regexp.MustCompile(`^/([\^@].+|.+[^\\]\$)/[gimsu]*$|^/([^/]+)/(?:g?i|i?g)$`)
	wildcards        = strings.NewReplacer(".*", "*", "%@", "*@")

	// formattedID matches zero decimals, grouped digits or a formula.
	formattedID  = regexp.MustCompile(`^(-?\d+[.,]0+|-?[1-9]\d{0,2}(,\d\d|[.,'’\pZ]\d{3})*[.,'’\pZ]\d{3}([.,]0+)?|=".*"|=\d+)$`)
	shortDecimal = regexp.MustCompile(`^-?\d{1,3}\.\d+$`)
	idAttribute  = regexp.MustCompile(`^@unit$|(^|[._-])id$|I[Dd]$`)
	listFile     = regexp.MustCompile(`(?i)\.(csv|tsv|txt)$`)

	// versionAttribute does not match counters such as versionCode.
	versionAttribute = regexp.MustCompile(`(?i:(^|[._-])ver(sion)?)$|Version$`)

	networkAttribute = regexp.MustCompile(`(?i)net|cidr|prefix|range`)
)

// notationMistake reports values in a notation that the condition reads differently, or returns "".
func notationMistake(c *donav1.Condition) string {
	if c.GetAttribute() == "" {
		return ""
	}
	if len(c.Values) > 1 && orderingOperator.MatchString(c.Operator.String()) {
		return boundsMistake(c)
	}
	// A whole number may be the version of an API or a schema, so that is only a warning.
	if text := numericVersion(c); text != "" && strings.Contains(strings.Join(c.Values, ""), ".") {
		return text
	}
	if id := formattedIDExample(c); id != "" {
		return fmt.Sprintf("has IDs that look formatted by a spreadsheet, such as %.40q, and differ from the plain IDs; export the column as text", id)
	}
	if len(c.Values) == 1 && c.Operator <= donav1.Condition_OPERATOR_NOT_IN && idAttribute.MatchString(c.GetAttribute()) && listFile.MatchString(c.Values[0]) {
		return fmt.Sprintf("reads %.60q as an ID; to load a file with the CLI, write in_file or not_in_file", c.Values[0])
	}
	for i := 0; i < len(c.Values) && !IsLong(c); i++ {
		if meant := intendedPattern(c, c.Values[i]); meant != nil {
			return fmt.Sprintf("reads the pattern syntax in %.60q literally; for a pattern, write %.200s", c.Values[i], FormatConditions(meant))
		}
	}
	return ""
}

// numericVersion reports a version that is compared as a number, or returns "".
func numericVersion(c *donav1.Condition) string {
	relation, numeric := strings.CutPrefix(c.GetOperator().String(), "OPERATOR_NUM_")
	if !numeric || !versionAttribute.MatchString(c.GetAttribute()) {
		return ""
	}
	return fmt.Sprintf("compares %.60s as a number, so 2.9 is above 2.10, and 2.10.1 never matches; for versions, write semver_%s", c.GetAttribute(), strings.ToLower(relation))
}

func boundsMistake(c *donav1.Condition) string {
	var numbers []string
	written, advice := strings.Join(c.Values, ","), "write one bound"
	if groupedNumber.MatchString(written) {
		numbers = append(numbers, strings.Join(c.Values, ""))
	}
	if decimalComma.MatchString(written) {
		numbers = append(numbers, strings.Join(c.Values, "."))
	}
	if len(numbers) > 0 {
		advice += ", such as " + strings.Join(numbers, " or ")
	}
	return fmt.Sprintf("reads %.60q as %d separate bounds, and matches if any is met; %.120s", written, len(c.Values), advice)
}

// formattedIDExample returns one value of a list that mostly has IDs formatted as numbers, or "".
func formattedIDExample(c *donav1.Condition) (example string) {
	const maxTypedList = 20 // a shorter list of values such as 17.0 may hold versions or prices
	areIDs := len(c.Values) > maxTypedList || idAttribute.MatchString(c.GetAttribute())
	var formatted, plain int
	for _, v := range c.Values {
		if mayBeFormatted(v) && formattedID.MatchString(v) && (areIDs || !shortDecimal.MatchString(v)) {
			formatted, example = formatted+1, v
		} else if len(v) > 3 { // shorter numbers have no digits to group
			plain++
		}
	}
	if _, err := netip.ParseAddr(example); err == nil || formatted <= plain || c.Operator > donav1.Condition_OPERATOR_NOT_IN {
		return ""
	}
	return example
}

// mayBeFormatted is a shortcut for long lists: it rules out integers, UUIDs and email addresses.
func mayBeFormatted(value string) bool {
	i := strings.IndexFunc(value, func(r rune) bool { return (r < '0' || r > '9') && r != '-' })
	return i >= 0 && (value[i] < 'A' || value[i] > 'z')
}

// intendedPattern translates a value with wildcards, a network or a misplaced regular expression.
// It returns nil for any other value.
func intendedPattern(c *donav1.Condition, value string) *donav1.Condition {
	const matches = donav1.Condition_OPERATOR_MATCHES
	with := func(operator donav1.Condition_Operator, values ...string) *donav1.Condition {
		negate := c.Negate != (c.Operator == donav1.Condition_OPERATOR_NOT_IN)
		meant := &donav1.Condition{Subject: c.Subject, Negate: negate, Operator: operator, Values: values, IgnoreCase: c.IgnoreCase && values != nil}
		if operator == matches && c.GetAttribute() == Unit { // which does not support matches
			meant.Subject = &donav1.Condition_Attribute{Attribute: "ATTRIBUTE"}
		}
		return meant
	}
	if _, err := netip.ParsePrefix(value); err == nil && c.Operator <= donav1.Condition_OPERATOR_NOT_IN && !networkAttribute.MatchString(c.GetAttribute()) {
		return with(donav1.Condition_OPERATOR_CIDR, c.Values...)
	}
	if m := delimitedPattern.FindStringSubmatch(value); m != nil {
		meant := with(matches, m[1]+m[2])
		meant.IgnoreCase = c.IgnoreCase || strings.Contains(value[strings.LastIndex(value, "/"):], "i")
		return meant
	}
	glob := value
	if strings.HasPrefix(value, ".*") || strings.HasPrefix(value, "%@") { // but the dot in 10.1.* is literal
		glob = wildcards.Replace(value)
	}
	switch text := strings.Trim(glob, "*"); {
	case c.Operator > donav1.Condition_OPERATOR_CONTAINS:
		return nil
	case strings.HasPrefix(value, "^") && strings.HasSuffix(value, "$"), glob != value && strings.Contains(value, `\.`):
		return with(matches, value)
	case glob == "*" && c.Operator <= donav1.Condition_OPERATOR_NOT_IN:
		return with(donav1.Condition_OPERATOR_EXISTS)
	case !strings.Contains(glob, "*") || text == "" || glob == "*/*" || strings.HasSuffix(glob, ":*"): // a media range or a scope
		return nil
	case strings.Contains(text, "*"):
		return with(matches, "^"+strings.ReplaceAll(regexp.QuoteMeta(glob), `\*`, ".*")+"$")
	case strings.HasSuffix(glob, text):
		return with(donav1.Condition_OPERATOR_ENDS_WITH, text)
	case strings.HasPrefix(glob, text):
		return with(donav1.Condition_OPERATOR_STARTS_WITH, text)
	default:
		return with(donav1.Condition_OPERATOR_CONTAINS, text)
	}
}
