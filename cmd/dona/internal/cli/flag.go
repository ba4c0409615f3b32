package cli

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

func (a *app) flagCommand() *cobra.Command {
	return group("flag", "Set, delete and list feature flags of a service",
		a.flagSetCommand(), a.flagDeleteCommand("flag", ""), a.flagListCommand())
}

// flagEdit changes a flag or segment, given the service's current flags.
type flagEdit func(f *donav1.FlagRule, all []*donav1.FlagRule) error

// setFlag edits a flag or segment, writes it back unless it was changed concurrently, and
// prints and returns the result.
func (a *app) setFlag(c *connection, service, key string, edit flagEdit, expected uint64) (*donav1.FlagRule, error) {
	reply, err := c.statusIfExists(service)
	if err != nil {
		return nil, err
	}
	old, rule := findFlag(reply.GetConfig().GetFlags(), key), &donav1.FlagRule{Service: service, Flag: key}
	if old != nil {
		rule = proto.CloneOf(old)
	}
	if expected == 0 {
		expected = rule.Version
	}
	if err := edit(rule, reply.GetConfig().GetFlags()); err != nil {
		return nil, err
	}
	rule.Version = 0
	flagrule.Mark(rule)
	if _, err := call(c, flagrule.Describe(key), c.control.SetFlag, &donav1.SetFlagRequest{Rule: rule, ExpectedVersion: expected}); err != nil {
		var f *failure
		if errors.As(err, &f) && rule.Extended && (strings.Contains(f.msg, "rule.hash_version") || strings.Contains(f.msg, "rule.flag")) {
			f.msg += "; this host does not support value flags, segments or extended rules: upgrade it or use another host"
		}
		return nil, err
	}
	if reply, err = c.statusIfExists(service); err != nil {
		return nil, err
	}
	now := findFlag(reply.GetConfig().GetFlags(), key)
	if now == nil {
		return nil, failed("NOT_FOUND", "%s of %s was set, then deleted by a concurrent request", flagrule.Describe(key), service)
	}
	a.warnAboutTypo(c, reply.Config, old, now)
	a.warnAboutDefinition(now)
	if flagrule.Routes(now) {
		a.warnAboutRouting(old, now, reply.Config.Endpoints)
		a.warnAboutXDS(reply.Warnings, key)
	}
	return now, a.answer(now, func() []string { return a.style().Flags([]*donav1.FlagRule{now}, nil) })
}

func (a *app) warnAboutDefinition(f *donav1.FlagRule) {
	for _, warning := range flagrule.Warnings(f) {
		a.warnAboutFlag("%s", warning)
	}
}

func (a *app) warnAboutRouting(old, now *donav1.FlagRule, endpoints []*donav1.Endpoint) {
	missing := slices.DeleteFunc(flagrule.Selects(now), func(variant string) bool {
		return slices.ContainsFunc(endpoints, func(e *donav1.Endpoint) bool { return e.Variant == variant })
	})
	if len(missing) > 0 {
		a.warnAboutFlag("flag %s routes to a variant without endpoints: %s. To return a value instead, delete the flag and create it with --type",
			now.Flag, strings.Join(missing, ", "))
	}
	if now.Extended && !old.GetExtended() {
		a.warnAboutFlag("flag %s uses extended rules, so older SDKs skip the whole flag", now.Flag)
	}
}

// warnAboutXDS prints the status warnings on how xDS clients route differently: all of
// them, or those about one flag.
func (a *app) warnAboutXDS(warnings []string, key string) {
	for _, w := range warnings {
		if strings.HasPrefix(w, "xDS clients ") && (key == "" || strings.Contains(w, "flag "+key+":") || strings.Contains(w, "flag "+key+" ")) {
			a.warnAboutFlag("%s", w)
		}
	}
}

func (a *app) warnAboutFlag(format string, args ...any) {
	fmt.Fprintln(a.errOut, "dona: warning:", render.Clean(fmt.Sprintf(format, args...)))
}

// statusIfExists returns nil for a service that does not exist, which its first setting creates.
func (c *connection) statusIfExists(service string) (*donav1.StatusReply, error) {
	reply, err := c.status(service)
	var f *failure
	if errors.As(err, &f) && f.kind == "NOT_FOUND" {
		return nil, nil
	}
	if f != nil && f.kind == "PERMISSION_DENIED" { // the user did not ask for a status
		f.msg = strings.TrimPrefix(f.msg, "status of ")
	}
	return reply, err
}

func findFlag(flags []*donav1.FlagRule, key string) *donav1.FlagRule {
	if i := slices.IndexFunc(flags, func(f *donav1.FlagRule) bool { return f.GetFlag() == key }); i >= 0 {
		return flags[i]
	}
	return nil
}

// flagDeleteCommand deletes a flag or a segment, whose key starts with prefix.
func (a *app) flagDeleteCommand(noun, prefix string) *cobra.Command {
	var expected uint64
	cmd := &cobra.Command{
		Use:   "delete SERVICE " + strings.ToUpper(noun),
		Short: "Delete a " + noun,
		Args:  positional("SERVICE", strings.ToUpper(noun)),
		RunE: func(cmd *cobra.Command, args []string) error {
			request := &donav1.SetFlagRequest{
				Rule:   &donav1.FlagRule{Service: args[0], Flag: prefix + args[1]},
				Delete: true, ExpectedVersion: expected,
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, noun+" "+args[1], c.control.SetFlag, request)
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string { return []string{fmt.Sprintf("deleted %s %s of %s", noun, args[1], args[0])} })
			})
		},
	}
	cmd.Flags().Uint64Var(&expected, "expected-version", 0, "delete only if the "+noun+" has this version")
	return cmd
}

func (a *app) flagListCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "list SERVICE",
		Short: "List the flags of a service",
		Args:  positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := c.status(args[0])
				if err != nil {
					return err
				}
				config := reply.GetConfig()
				only := &donav1.StatusReply{
					Config:    &donav1.ConfigSnapshot{Service: config.GetService(), Version: config.GetVersion(), Flags: config.GetFlags()},
					Exposures: reply.GetExposures(),
				}
				return a.answer(only, func() []string {
					if len(config.GetFlags()) == 0 {
						return []string{render.Clean(args[0]) + " has no flags"}
					}
					return a.style().Flags(config.GetFlags(), reply.GetExposures())
				})
			})
		},
	}
}
