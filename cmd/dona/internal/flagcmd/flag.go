// Package flagcmd implements the commands that edit feature flags and show how requests are
// evaluated: flag, segment, bucket and explain. Package cli adds them to the command tree.
package flagcmd

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/shared/flagrule"
)

// Commands returns the top-level commands of this package.
func Commands(a *cliapp.App) []*cobra.Command {
	return []*cobra.Command{flagCommand(a), segmentCommand(a), bucketCommand(a), explainCommand(a)}
}

func flagCommand(a *cliapp.App) *cobra.Command {
	return cliapp.Group("flag", "Set, delete and list feature flags of a service",
		flagSetCommand(a), flagDeleteCommand(a, "flag", ""), flagListCommand(a))
}

// flagEdit changes a flag or segment, given the service's current flags.
type flagEdit func(f *donav1.FlagRule, all []*donav1.FlagRule) error

// setFlag edits a flag or segment, writes it back unless it was changed concurrently, and
// prints and returns the result.
func setFlag(a *cliapp.App, c *cliapp.Conn, service, key string, edit flagEdit, expected uint64) (*donav1.FlagRule, error) {
	reply, err := c.StatusIfExists(service)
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
	if _, err := cliapp.Call(c, flagrule.Describe(key), c.Control.SetFlag, &donav1.SetFlagRequest{Rule: rule, ExpectedVersion: expected}); err != nil {
		var f *cliapp.Error
		if errors.As(err, &f) && rule.Extended && (strings.Contains(f.Message, "rule.hash_version") || strings.Contains(f.Message, "rule.flag")) {
			f.Message += "; this host does not support value flags, segments or extended rules: upgrade it or use another host"
		}
		return nil, err
	}
	if reply, err = c.StatusIfExists(service); err != nil {
		return nil, err
	}
	now := findFlag(reply.GetConfig().GetFlags(), key)
	if now == nil {
		return nil, cliapp.Failf("NOT_FOUND", "%s of %s was set, then deleted by a concurrent request", flagrule.Describe(key), service)
	}
	warnAboutTypo(a, c, reply.Config, old, now)
	warnAboutDefinition(a, now)
	if flagrule.Routes(now) {
		warnAboutRouting(a, old, now, reply.Config.Endpoints)
		warnAboutXDS(a, reply.Warnings, key)
	}
	return now, a.Print(now, func() []string { return a.Style().Flags([]*donav1.FlagRule{now}, nil) })
}

func findFlag(flags []*donav1.FlagRule, key string) *donav1.FlagRule {
	if i := slices.IndexFunc(flags, func(f *donav1.FlagRule) bool { return f.GetFlag() == key }); i >= 0 {
		return flags[i]
	}
	return nil
}

// flagDeleteCommand deletes a flag or a segment, whose key starts with prefix.
func flagDeleteCommand(a *cliapp.App, noun, prefix string) *cobra.Command {
	var expected uint64
	cmd := &cobra.Command{
		Use:   "delete SERVICE " + strings.ToUpper(noun),
		Short: "Delete a " + noun,
		Args:  cliapp.Args("SERVICE", strings.ToUpper(noun)),
		RunE: func(cmd *cobra.Command, args []string) error {
			request := &donav1.SetFlagRequest{
				Rule:   &donav1.FlagRule{Service: args[0], Flag: prefix + args[1]},
				Delete: true, ExpectedVersion: expected,
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				return cliapp.CallAndPrint(c, noun+" "+args[1], c.Control.SetFlag, request, func(*donav1.Empty) []string {
					return []string{fmt.Sprintf("deleted %s %s of %s", noun, args[1], args[0])}
				})
			})
		},
	}
	cmd.Flags().Uint64Var(&expected, "expected-version", 0, "delete only if the "+noun+" has this version")
	return cmd
}

func flagListCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list SERVICE",
		Short: "List the flags of a service",
		Args:  cliapp.Args("SERVICE"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			reply, err := c.Status(args[0])
			if err != nil {
				return err
			}
			config := reply.GetConfig()
			for _, f := range config.GetFlags() {
				warnAboutDefinition(a, f)
			}
			only := &donav1.StatusReply{
				Config:    &donav1.ConfigSnapshot{Service: config.GetService(), Version: config.GetVersion(), Flags: config.GetFlags()},
				Exposures: reply.GetExposures(),
			}
			return a.Print(only, func() []string {
				if len(config.GetFlags()) == 0 {
					return []string{render.Clean(args[0]) + " has no flags"}
				}
				return a.Style().Flags(config.GetFlags(), reply.GetExposures())
			})
		}),
	}
}
