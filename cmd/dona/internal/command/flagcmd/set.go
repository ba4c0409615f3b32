package flagcmd

import (
	"cmp"
	"slices"
	"strconv"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/idlist"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/units"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

type flagOptions struct {
	kind, percent, variant, value, fallback string
	match, require, define, undefine        []string
	noMatch, noRequire, noDefault, disabled bool
	writeOptions

	points        uint32
	targeting     []*donav1.TargetingRule
	prerequisites []*donav1.Condition
}

const conditionHelp = `Join conditions with "and". Each may start with "not":

  ATTRIBUTE OPERATOR VALUE,...   the attributes @unit and @now are built in
  ATTRIBUTE in_file PATH         one value per line, up to 100,000; also not_in_file
  10% [by ATTRIBUTE]             a stable percentage of units
  segment(NAME)                  see dona segment
  flag(NAME) [in VALUE,...]      another flag is true, or serves one of the values

Operators: in (=), not_in (!=), starts_with, ends_with, contains, matches (append /i
to ignore case), exists, cidr, before, after, num_eq, num_lt (<), num_le, num_gt,
num_ge, semver_eq, semver_lt, semver_le, semver_gt, semver_ge. Put values that contain
a comma, a space, a semicolon, a bracket or "->" in double quotes.`

func flagSetCommand(a *cliapp.App) *cobra.Command {
	var o flagOptions
	cmd := &cobra.Command{
		Use:   "set SERVICE FLAG",
		Short: "Create or update a flag",
		Example: `  dona flag set shop search --type bool --default false --percent 100 --disabled
  dona flag set shop dark --type bool --default false --value true --percent 10
  dona flag set shop dark --match 'country in CH,DE and plan = pro -> true'
  dona flag set checkout new-ui --percent 10 --variant v2`,
		Long: `With --type, the flag returns a value to your code; without, it routes requests to a
variant. Omitted options keep their values. The command fails if the flag is modified
concurrently, so no update is lost.

Each --match is a rule, "CONDITIONS -> RESULT". RESULT is a value, a variant or
"split A=WEIGHT,B=WEIGHT". The first matching rule wins. The rules you specify replace
all existing rules. ` + conditionHelp,
		Args: cliapp.Args("SERVICE", "FLAG"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := o.parse(a); err != nil {
				return err
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				now, err := setFlag(a, c, args[0], args[1], o.apply, &o.writeOptions)
				if err != nil {
					return err
				}
				if o.changed("value") && !o.changed("percent") && now.RolloutPercent+now.RolloutFraction == 0 {
					a.Warnf("--value has no effect at 0%%; add --percent, or set --default")
				}
				if o.disabled && !o.changed("default") {
					return checkSwitchedOff(a, args[0], now)
				}
				return nil
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&o.kind, "type", "", "create a value flag: bool, string, number or json")
	fl.StringVar(&o.fallback, "default", "", "value served if nothing matches or the flag is disabled")
	fl.BoolVar(&o.noDefault, "no-default", false, "remove the flag's default, so that callers use the default in their code")
	fl.StringVar(&o.value, "value", "", "value for the percentage rollout")
	fl.StringArrayVar(&o.define, "define", nil, "name a value, as VARIANT=VALUE; may be repeated")
	fl.StringArrayVar(&o.undefine, "undefine", nil, "remove a named value; may be repeated")
	fl.StringVar(&o.percent, "percent", "0", "percentage of units that get the variant or value, 0 to 100 in steps of 0.01")
	fl.StringVar(&o.variant, "variant", "", "variant for the percentage rollout")
	fl.StringArrayVar(&o.match, "match", nil, "a targeting rule; may be repeated")
	fl.BoolVar(&o.noMatch, "no-match", false, "remove the targeting rules")
	fl.StringArrayVar(&o.require, "require", nil, "a prerequisite of all rules and the percentage, such as 'flag(NAME)'; may be repeated")
	fl.BoolVar(&o.noRequire, "no-require", false, "remove the prerequisites")
	fl.BoolVar(&o.disabled, "disabled", false, "kill switch: route nothing, or serve the default; --disabled=false re-enables the flag")
	o.register(cmd, "flag")
	return cmd
}

// parse validates the options that do not depend on the stored flag.
func (o *flagOptions) parse(a *cliapp.App) (err error) {
	if o.points, err = cliapp.ParseBasisPoints(o.percent); err != nil {
		return cliapp.Usagef("--percent %v", err)
	}
	if err := limits.OptionalName(o.variant); err != nil {
		return cliapp.Usagef("--variant %v", err)
	}
	o.kind = units.Keyword(o.kind)
	switch _, known := flagTypes[o.kind]; {
	case o.changed("type") && !known:
		return cliapp.Usagef("--type must be bool, string, number or json, got %s", limits.QuoteOrEmpty(o.kind))
	case o.noMatch && o.changed("match"):
		return cliapp.Usagef("--match and --no-match are mutually exclusive")
	case o.noRequire && o.changed("require"):
		return cliapp.Usagef("--require and --no-require are mutually exclusive")
	case o.noDefault && o.changed("default"):
		return cliapp.Usagef("--default and --no-default are mutually exclusive")
	case o.changed("value") && o.changed("variant"):
		return cliapp.Usagef("--value and --variant are mutually exclusive")
	}
	for _, text := range o.match {
		rule, suspicion, err := idlist.Parse(a, text, flagrule.Parse)
		if err != nil {
			return cliapp.Usagef("--match %s: %v", limits.Quote(text), err)
		}
		o.targeting = append(o.targeting, rule)
		o.review.note("--match", text, suspicion, &donav1.FlagRule{Targeting: []*donav1.TargetingRule{rule}})
	}
	for _, text := range o.require {
		conditions, suspicion, err := idlist.Parse(a, text, flagrule.ParseConditions)
		if err != nil {
			return cliapp.Usagef("--require %s: %v", limits.Quote(text), err)
		}
		o.prerequisites = append(o.prerequisites, conditions...)
		o.review.note("--require", text, suspicion, &donav1.FlagRule{Prerequisites: conditions})
	}
	return nil
}

// apply edits f, which has version 0 if it is new. all are the service's current flags.
func (o *flagOptions) apply(f *donav1.FlagRule, all []*donav1.FlagRule) error {
	if kind := flagTypes[o.kind]; f.Version == 0 {
		f.Type = kind
	} else if o.changed("type") && kind != f.Type {
		return cliapp.Usagef("flag %s is a %s flag; to change its type, delete it first", f.Flag, flagrule.TypeName(f.Type))
	}
	if o.changed("percent") {
		f.RolloutPercent, f.RolloutFraction = o.points/100, o.points%100
	}
	if o.changed("variant") {
		f.RolloutVariant = o.variant
	}
	if o.changed("match") || o.noMatch {
		f.Targeting = o.targeting
	}
	if o.changed("require") || o.noRequire {
		f.Prerequisites = o.prerequisites
	}
	if o.changed("disabled") {
		f.Disabled = o.disabled
	}
	if err := resolveReferences(&donav1.FlagRule{Targeting: o.targeting, Prerequisites: o.prerequisites}, all); err != nil {
		return err
	}
	if !flagrule.Routes(f) {
		return o.applyValues(f, all)
	}
	for _, option := range []string{"value", "default", "no-default", "define", "undefine"} {
		if o.changed(option) {
			return cliapp.Usagef("--%s applies only to value flags; create one with --type bool, string, number or json", option)
		}
	}
	if f.RolloutPercent+f.RolloutFraction > 0 && f.RolloutVariant == "" {
		return cliapp.Usagef("flag %s has no variant; specify one with --variant, or create a value flag with --type", f.Flag)
	}
	return nil
}

func (o *flagOptions) applyValues(f *donav1.FlagRule, all []*donav1.FlagRule) (err error) {
	boolean := f.Type == donav1.FlagType_FLAG_TYPE_BOOL
	if f.Version == 0 && boolean {
		f.Values, f.DefaultVariant = []*donav1.FlagValue{{Variant: "false", Json: "false"}, {Variant: "true", Json: "true"}}, "false"
	} else if f.Version == 0 && !o.changed("default") && !o.noDefault {
		return cliapp.Usagef("a new %s flag requires --default or --no-default", o.kind)
	}
	for _, name := range o.undefine {
		i := variantIndex(f, name)
		if i < 0 {
			return cliapp.Usagef("--undefine: flag %s has no variant %s", f.Flag, limits.QuoteOrEmpty(name))
		}
		f.Values = slices.Delete(f.Values, i, i+1)
	}
	for _, definition := range o.define {
		err = cmp.Or(err, defineValue(f, definition))
	}
	if o.noDefault {
		f.DefaultVariant = ""
	} else if o.changed("default") {
		err = cmp.Or(err, useValue(f, "--default", o.fallback, &f.DefaultVariant))
	}
	switch unset := f.RolloutVariant == "" && f.RolloutPercent+f.RolloutFraction > 0; {
	case o.changed("value") || o.variant != "":
		err = cmp.Or(err, useValue(f, "--value", o.value+o.variant, &f.RolloutVariant))
	case unset && boolean:
		i := variantIndex(f, f.DefaultVariant)
		err = cmp.Or(err, useValue(f, "--value", strconv.FormatBool(i < 0 || f.Values[i].Json != "true"), &f.RolloutVariant))
	case unset:
		return cliapp.Usagef("flag %s has no value for its percentage; specify one with --value", f.Flag)
	}
	if o.changed("match") {
		err = cmp.Or(err, useRuleValues(f))
	}
	if slices.ContainsFunc([]string{"default", "no-default", "value", "variant", "match", "no-match"}, o.changed) {
		pruneValues(f, all, o.define)
	}
	if err == nil && len(f.Values) == 0 {
		return cliapp.Usagef("flag %s would have no value to serve; add --default, --match or --define", f.Flag)
	}
	return err
}
