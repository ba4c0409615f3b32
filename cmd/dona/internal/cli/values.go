package cli

import (
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/sdk/shared/units"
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
// rejects repeated ones unless a shell is completing the line.
func (a *app) wrapFlags(cmd *cobra.Command) {
	wrap := func(f *pflag.Flag) {
		if _, done := f.Value.(*userValue); done || slices.Contains(repeatable, f.Value.Type()) {
			return
		}
		if f.DefValue == "0s" {
			f.DefValue = "0" // which help omits
		}
		if !a.completing {
			f.Value = &once{Value: f.Value}
		}
		f.Value = &userValue{f.Value, f.Name}
	}
	cmd.PersistentFlags().VisitAll(wrap)
	cmd.LocalNonPersistentFlags().VisitAll(wrap)
	for _, c := range cmd.Commands() {
		a.wrapFlags(c)
	}
}
