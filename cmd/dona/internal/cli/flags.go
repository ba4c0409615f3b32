package cli

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/units"
)

// enumFlags are case-insensitive.
var enumFlags = []string{"gate", "kind", "protocol", "role", "state"}

var leadingZeros = regexp.MustCompile(`^([+-]?)0+(\d)`)

// userValue converts what users write, such as 1d or 10MiB, to the Go literal that the
// flag's own parser expects. That parser reports invalid values.
type userValue struct {
	pflag.Value
	name string
}

func (v *userValue) Set(text string) error { return v.Value.Set(v.literal(text)) }

func (v *userValue) literal(text string) string {
	switch v.Type() {
	case "duration":
		if d, err := units.Duration(text); err == nil {
			return d.String()
		}
	case "bool":
		if b, err := units.Bool(text); err == nil {
			return strconv.FormatBool(b)
		}
	case "string":
		if slices.Contains(enumFlags, v.name) {
			return units.Keyword(text)
		}
	case "int", "int32", "int64", "uint", "uint16", "uint32", "uint64", "float64":
		if n, err := units.Size(text); err == nil && strings.HasSuffix(v.name, "-bytes") {
			return strconv.FormatInt(n, 10)
		}
		if p, err := units.Percent(text); err == nil && strings.Contains(v.name, "percent") {
			return strconv.FormatFloat(p, 'f', -1, 64)
		}
		return leadingZeros.ReplaceAllString(text, "$1$2") // 010 is not octal
	}
	return text
}

// wrapFlags gives the single-valued flags of all commands the shared value syntax, and
// rejects repeated ones unless a shell is completing the line, which cobra then parses twice.
func wrapFlags(cmd *cobra.Command, completing bool) {
	wrap := func(f *pflag.Flag) {
		if _, done := f.Value.(*userValue); done || slices.Contains(repeatable, f.Value.Type()) {
			return
		}
		if f.DefValue == "0s" {
			f.DefValue = "0" // which help omits
		}
		if !completing {
			f.Value = &onceValue{Value: f.Value}
		}
		f.Value = &userValue{f.Value, f.Name}
	}
	cmd.PersistentFlags().VisitAll(wrap)
	cmd.LocalNonPersistentFlags().VisitAll(wrap)
	for _, c := range cmd.Commands() {
		wrapFlags(c, completing)
	}
}

// onceValue rejects a repeated flag, whose last value would otherwise win silently.
type onceValue struct {
	pflag.Value
	given bool
}

var errTwice = errors.New("is given twice")

// flagError rewrites a pflag parse error in the style of the other usage errors.
func flagError(err error) string {
	var bad *pflag.InvalidValueError
	var empty *pflag.ValueRequiredError
	switch {
	case errors.As(err, &empty):
		return "--" + empty.GetFlag().Name + " requires a value"
	case !errors.As(err, &bad):
		return err.Error()
	case errors.Is(err, errTwice):
		return "--" + bad.GetFlag().Name + " " + errTwice.Error()
	}
	why := "is invalid: " + bad.Unwrap().Error()
	switch bad.GetFlag().Value.Type() {
	case "bool":
		why = "must be true or false"
	case "duration":
		why = "must be a duration with a unit, such as 500ms, 30s or 5m"
	case "int", "int64":
		why = "must be an integer"
		if strings.HasSuffix(bad.GetFlag().Name, "-bytes") {
			why = "must be a size such as 10MiB"
		}
	case "uint", "uint32", "uint64":
		why = "must be a non-negative integer"
		if isDecimal(bad.GetValue()) { // pflag hides the cause
			why = "is too large"
		}
	}
	return fmt.Sprintf("--%s %s, got %s", bad.GetFlag().Name, why, limits.Quote(bad.GetValue()))
}

// isDecimal reports whether text is a decimal number of any size. A leading 0 would make it octal.
func isDecimal(text string) bool {
	return text != "" && text[0] != '0' && strings.Trim(text, "0123456789") == ""
}

func (o *onceValue) Set(text string) error {
	if o.given {
		return errTwice
	}
	o.given = true
	return o.Value.Set(text)
}

// repeatable lists the flag types that accumulate values.
var repeatable = []string{"stringArray", "stringSlice"}
