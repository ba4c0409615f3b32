// Package flagcmd implements the commands that edit feature flags and show how requests are
// evaluated: flag, segment, bucket and explain. Package cli adds them to the command tree.
package flagcmd

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"slices"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Commands returns the top-level commands of this package.
func Commands(a *cliapp.App) []*cobra.Command {
	return []*cobra.Command{flagCommand(a), segmentCommand(a), bucketCommand(a), explainCommand(a)}
}

func flagCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("flag", "Manage the feature flags of a service", append(sharedCommands(a, "flag"), flagSetCommand(a))...)
	cmd.Example = `  dona flag set shop dark --type bool --percent 10
  dona flag set shop dark --disabled
  dona flag history shop dark`
	return cmd
}

func sharedCommands(a *cliapp.App, s subject) []*cobra.Command {
	return []*cobra.Command{deleteCommand(a, s), listCommand(a, s), historyCommand(a, s), revertCommand(a, s), deleteHistoryCommand(a, s)}
}

// flagEdit changes a flag or segment, given the service's current flags.
type flagEdit func(f *donav1.FlagRule, all []*donav1.FlagRule) error

// setFlag edits a flag or segment, writes it back unless it was changed concurrently, and
// prints and returns the result.
func setFlag(a *cliapp.App, c *cliapp.Conn, service, key string, edit flagEdit, o *writeOptions) (*donav1.FlagRule, error) {
	reply, err := c.StatusIfExists(service)
	if err != nil {
		return nil, err
	}
	old, rule := findFlag(reply.GetConfig().GetFlags(), key), &donav1.FlagRule{Service: service, Flag: key}
	if old != nil {
		rule = proto.CloneOf(old)
	}
	request := &donav1.SetFlagRequest{Rule: rule, ExpectedVersion: cmp.Or(o.expected, rule.Version), Reason: o.reason}
	if err := edit(rule, reply.GetConfig().GetFlags()); err != nil {
		return nil, err
	}
	if err := cmp.Or(o.review.check(a, old, rule), checkSwitchExists(c, reply.GetConfig(), old, rule)); err != nil {
		return nil, err
	}
	request.Info, err = o.editedInfo(c, service, key)
	if err != nil {
		return nil, err
	}
	rule.Version = 0
	flagrule.Mark(rule)
	if err := writeFlag(c, request, old, o.changed("disabled")); err != nil {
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
		warnAboutRouting(a, now, reply.Config)
		warnAboutXDS(a, reply.Warnings, key)
	}
	var details []string
	if request.Info != nil {
		detail, err := flagDetail(c, "details of "+flagrule.Describe(key), service, key)
		if err != nil {
			return nil, err
		}
		details = a.Style().FlagDetails(detail)
	}
	return now, a.Print(now, func() []string { return append(a.Style().Flags([]*donav1.FlagRule{now}, nil), details...) })
}

func findFlag(flags []*donav1.FlagRule, key string) *donav1.FlagRule {
	if i := slices.IndexFunc(flags, func(f *donav1.FlagRule) bool { return f.GetFlag() == key }); i >= 0 {
		return flags[i]
	}
	return nil
}

func deleteCommand(a *cliapp.App, s subject) *cobra.Command {
	request := &donav1.SetFlagRequest{Delete: true}
	cmd := s.command(a, "delete", "Delete a %s", func(c *cliapp.Conn, service, key string) error {
		request.Rule = &donav1.FlagRule{Service: service, Flag: key}
		return cliapp.CallAndPrint(c, flagrule.Describe(key), c.Control.SetFlag, request, func(*donav1.Empty) []string {
			return []string{"deleted " + flagrule.Describe(key) + " of " + service}
		})
	})
	cmd.Flags().Uint64Var(&request.ExpectedVersion, "expected-version", 0, "delete only if the "+string(s)+" has this version")
	reasonFlag(cmd, &request.Reason)
	return cmd
}

// listCommand lists the segments, or the flags together with the segments.
func listCommand(a *cliapp.App, s subject) *cobra.Command {
	return &cobra.Command{
		Use:     "list SERVICE",
		Short:   "List the " + string(s) + "s of a service, with their owners and last use",
		Example: "  dona " + string(s) + " list shop",
		Args:    cliapp.Args("SERVICE"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			reply, err := c.Status(args[0])
			if err != nil {
				return err
			}
			details, err := flagDetails(c, "list", args[0])
			if err != nil {
				return err
			}
			flags, exposures := reply.GetConfig().GetFlags(), reply.GetExposures()
			var uses []string
			if s == "segment" {
				uses = segmentUses(flags)
				flags, exposures = slices.DeleteFunc(flags, func(f *donav1.FlagRule) bool { return !flagrule.IsSegment(f) }), nil
			}
			details = slices.DeleteFunc(details, func(d *donav1.FlagDetail) bool { return findFlag(flags, d.Flag) == nil })
			for _, f := range flags {
				warnAboutDefinition(a, f)
				warnAboutQuarantine(a, f, reply.GetConfig())
			}
			for _, warning := range flagrule.UnitWarnings(details) {
				a.Warnf("%s", warning)
			}
			switch {
			case a.JSON:
				config := &donav1.ConfigSnapshot{Service: args[0], Version: reply.GetConfig().GetVersion(), Flags: flags}
				return printMerged(a, &donav1.StatusReply{Config: config, Exposures: exposures}, &donav1.ListFlagsReply{Flags: details})
			case len(flags) == 0:
				return a.PrintLines(args[0] + " has no " + string(s) + "s")
			}
			return a.PrintLines(slices.Concat(a.Style().Flags(flags, exposures), a.Style().FlagDetails(details...), uses)...)
		}),
	}
}

// printMerged prints the fields of several messages as one JSON object.
func printMerged(a *cliapp.App, messages ...proto.Message) error {
	var fields [][]byte
	for _, m := range messages {
		object, err := protojson.MarshalOptions{UseProtoNames: true}.Marshal(m)
		if err != nil {
			return cliapp.Failf("OUTPUT", "cannot encode the response as JSON: %v", err)
		}
		if proto.Size(m) > 0 {
			fields = append(fields, object[1:len(object)-1])
		}
	}
	var line bytes.Buffer
	if err := json.Compact(&line, fmt.Appendf(nil, "{%s}", bytes.Join(fields, []byte(",")))); err != nil {
		return err
	}
	return a.PrintLines(line.String())
}
