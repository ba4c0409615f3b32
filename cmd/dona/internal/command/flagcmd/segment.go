package flagcmd

import (
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp/idlist"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func segmentCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("segment", "Manage audiences that the flags of a service share", append(sharedCommands(a, "segment"), segmentSetCommand(a))...)
	cmd.Example = "  dona segment set shop staff --match 'email ends_with/i @example.com'"
	return cmd
}

func segmentSetCommand(a *cliapp.App) *cobra.Command {
	var match []string
	var empty bool
	var o writeOptions
	cmd := &cobra.Command{
		Use:   "set SERVICE SEGMENT",
		Short: "Create or replace a segment",
		Example: `  dona segment set shop staff --match 'email ends_with/i @example.com' --match '@unit in alice,bob'
  dona flag set shop dark --type bool --match 'segment(staff) -> true'`,
		Long: `A request belongs to the segment if it meets the conditions of any --match.

` + conditionHelp,
		Args: cliapp.Args("SERVICE", "SEGMENT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			keepRules, errNoRules := !empty && len(match) == 0, cliapp.Usagef("specify either --match or --no-match")
			if empty && len(match) > 0 || keepRules && !o.setsInfo() {
				return errNoRules
			}
			var rules []*donav1.TargetingRule
			for _, text := range match {
				conditions, suspicion, err := idlist.Parse(a, text, flagrule.ParseConditions)
				if err != nil {
					return cliapp.Usagef("--match %s: %v", limits.Quote(text), err)
				}
				rule := &donav1.TargetingRule{Conditions: conditions}
				rules = append(rules, rule)
				o.review.note("--match", text, suspicion, &donav1.FlagRule{Targeting: []*donav1.TargetingRule{rule}})
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				_, err := setFlag(a, c, args[0], flagrule.SegmentPrefix+args[1], func(f *donav1.FlagRule, all []*donav1.FlagRule) error {
					if keepRules && f.Version == 0 {
						return errNoRules
					} else if keepRules {
						return nil
					}
					f.Type, f.Targeting = donav1.FlagType_FLAG_TYPE_SEGMENT, rules
					return resolveReferences(f, all)
				}, &o)
				return err
			})
		},
	}
	fl := cmd.Flags()
	fl.StringArrayVar(&match, "match", nil, `conditions joined by "and"; may be repeated`)
	fl.BoolVar(&empty, "no-match", false, "make the segment empty")
	o.register(cmd, "segment")
	return cmd
}

// segmentUses returns a line for each segment that a flag or another segment refers to, after an
// empty one.
func segmentUses(all []*donav1.FlagRule) (lines []string) {
	for _, segment := range all {
		if !flagrule.IsSegment(segment) {
			continue
		}
		refers := func(c *donav1.Condition) bool { return flagrule.Reference(c) == segment.Flag }
		var users []string
		for _, f := range all {
			if slices.ContainsFunc(flagrule.AllConditions(f), refers) {
				users = append(users, flagrule.Describe(f.Flag))
			}
		}
		if len(users) > 0 {
			lines = append(lines, render.Clean(flagrule.Describe(segment.Flag)+" is used by "+strings.Join(users, ", ")))
		}
	}
	if len(lines) == 0 {
		return nil
	}
	return append([]string{""}, lines...)
}
