package flagcmd

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/flagrule"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// subject is what a command works on: "flag" or "segment".
type subject string

func (s subject) key(name string) string {
	if s == "segment" {
		return flagrule.SegmentPrefix + name
	}
	return name
}

// command returns a command with the arguments SERVICE and FLAG or SEGMENT. In short,
// %s stands for the subject.
func (s subject) command(a *cliapp.App, name, short string, run func(c *cliapp.Conn, service, key string) error) *cobra.Command {
	argument := strings.ToUpper(string(s))
	return &cobra.Command{
		Use:     name + " SERVICE " + argument,
		Short:   fmt.Sprintf(short, s),
		Example: fmt.Sprintf("  dona %s %s shop beta", s, name),
		Args:    cliapp.Args("SERVICE", argument),
		RunE:    a.RunWithHost(func(c *cliapp.Conn, args []string) error { return run(c, args[0], s.key(args[1])) }),
	}
}

func historyCommand(a *cliapp.App, s subject) *cobra.Command {
	var limit uint32
	cmd := s.command(a, "history", "Show who changed a %s, when, why and how", func(c *cliapp.Conn, service, key string) error {
		all := &donav1.ListFlagChangesReply{}
		for more := true; more; {
			request := &donav1.ListFlagChangesRequest{Service: service, Flag: key, PageToken: all.NextPageToken}
			if limit > 0 {
				request.PageSize = min(limit-uint32(len(all.Changes)), 100)
			}
			page, err := cliapp.Call(c, "history", donav1.NewFlagsClient(c.GRPC).ListFlagChanges, request)
			if err != nil {
				return err
			}
			all.Changes, all.NextPageToken = append(all.Changes, page.Changes...), page.NextPageToken
			more = all.NextPageToken != "" && (limit == 0 || len(all.Changes) < int(limit))
		}
		return a.Print(all, func() []string {
			switch lines := a.Style().FlagChanges(all.Changes...); {
			case len(lines) == 0:
				return []string{flagrule.Describe(key) + " of " + service + " has no recorded changes"}
			case all.NextPageToken != "":
				return append(lines, "", "to see older changes, use --limit 0")
			default:
				return lines
			}
		})
	})
	cmd.Flags().Uint32Var(&limit, "limit", 20, "number of changes to show, newest first; 0 = all")
	return cmd
}

func revertCommand(a *cliapp.App, s subject) (cmd *cobra.Command) {
	var request donav1.RevertFlagRequest
	var to uint64
	cmd = s.command(a, "revert", "Restore an earlier definition of a %s, also after its deletion", func(c *cliapp.Conn, service, key string) error {
		if request.Service, request.Flag = service, key; cmd.Flags().Changed("to") {
			request.To = &to
		}
		return cliapp.CallAndPrint(c, "revert", donav1.NewFlagsClient(c.GRPC).RevertFlag, &request, func(change *donav1.FlagChange) []string {
			return a.Style().FlagChanges(change)
		})
	})
	fl := cmd.Flags()
	fl.Uint64Var(&to, "to", 0, "restore the definition after this change, instead of the one before the latest change")
	fl.Uint64Var(&request.ExpectedChange, "expected-change", 0, "revert only if this is the number of the latest change")
	if s == "flag" {
		fl.BoolVar(&request.Enable, "enable", false, "let the revert enable a disabled flag; otherwise it stays disabled")
	}
	reasonFlag(cmd, &request.Reason)
	return cmd
}

func deleteHistoryCommand(a *cliapp.App, s subject) *cobra.Command {
	var reason string
	cmd := s.command(a, "delete-history", "Delete the earlier definitions of a %s", func(c *cliapp.Conn, service, key string) error {
		request := &donav1.DeleteFlagHistoryRequest{Service: service, Flag: key, Reason: reason}
		return cliapp.CallAndPrint(c, "delete-history", donav1.NewFlagsClient(c.GRPC).DeleteFlagHistory, request, func(*donav1.Empty) []string {
			return []string{"deleted the history of " + flagrule.Describe(key) + " of " + service}
		})
	})
	cliapp.ReasonFlag(cmd, &reason)
	return cmd
}

func reasonFlag(cmd *cobra.Command, reason *string) {
	cliapp.ReasonFlag(cmd, reason)
	cmd.Flags().Lookup("reason").Usage = "reason to record in the history"
}
