// Package callercmd implements dona caller, which lists and forgets the callers that the hosts
// cannot account for. Package cli adds it to the command tree.
package callercmd

import (
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Command returns dona caller.
func Command(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("caller", "List and forget missing callers, whose calls may leave a boundary", listCommand(a), forgetCommand(a))
	cmd.Example = "  dona caller list"
	return cmd
}

func listCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.ListMissingCallersRequest{}
	cmd := &cobra.Command{
		Use:   "list",
		Short: "List missing callers, and whether their calls may leave a boundary",
		Example: `  dona caller list
  dona caller list --looser --service pay`,
		Long: `A caller is missing if it has lost its connection or stopped reporting, and is not known to
have ended. It may still route by its last rules. It is a gap on the auditor's page until it
returns or ends, or you run "dona caller forget".`,
		Args: cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			reply, err := listAll(c, request)
			if err != nil {
				return err
			}
			return a.Print(reply, func() []string {
				switch {
				case len(reply.GetCallers()) > 0:
					return a.Style().MissingCallers(reply.GetCallers(), time.Now())
				case request.Looser:
					return []string{"no caller is known to have looser rules"}
				}
				return []string{"no callers are missing"}
			})
		}),
	}
	cmd.Flags().BoolVar(&request.Looser, "looser", false, "list the callers whose last confirmed rules are looser than the current ones, also if they are not missing")
	cmd.Flags().StringVar(&request.Service, "service", "", "list only the callers that watch this service")
	return cmd
}

// listAll joins the pages of a list.
func listAll(c *cliapp.Conn, request *donav1.ListMissingCallersRequest) (*donav1.ListMissingCallersReply, error) {
	all := &donav1.ListMissingCallersReply{}
	for {
		page, err := cliapp.Call(c, "callers", donav1.NewCallersClient(c.GRPC).ListMissingCallers, request)
		if err != nil {
			return nil, err
		}
		all.Callers = append(all.Callers, page.GetCallers()...)
		all.Total = uint32(len(all.Callers))
		if page.GetNextPageToken() == "" {
			return all, nil
		}
		request.PageToken = page.GetNextPageToken()
	}
}

func forgetCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.ForgetCallersRequest{}
	cmd := &cobra.Command{
		Use:   "forget [ID...]",
		Short: "Declare that missing callers have stopped, which closes their gaps and alarms",
		Example: `  dona caller forget 3f9c2a71d04be856 --reason 'the machine was scrapped'
  dona caller forget --caller shop --region eu-central --dry-run
  dona caller forget --all`,
		Long: `ID is that of a missing caller in "dona caller list". Forgetting a caller does not stop it, so
first make sure that it is not running: the auditor's page no longer shows that its calls may
leave. The time until now stays a gap. A caller that returns is accounted for again.

The command is audited, and requires the admin role.`,
		Args: func(cmd *cobra.Command, args []string) error {
			request.Ids = args
			return checkSelection(request, cmd.Flags())
		},
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			forget := donav1.NewCallersClient(c.GRPC).ForgetCallers
			return cliapp.CallAndPrint(c, "forget", forget, request, func(reply *donav1.ForgetCallersReply) []string {
				return a.Style().ForgottenCallers(reply, request.DryRun, time.Now())
			})
		}),
	}
	fl := cmd.Flags()
	fl.StringVar(&request.Caller, "caller", "", "forget the missing callers that are instances of this `SERVICE`")
	fl.StringVar(&request.Region, "region", "", "forget the missing callers in this region; with --caller, those that match both")
	fl.BoolVar(&request.All, "all", false, "forget every missing caller")
	fl.BoolVar(&request.DryRun, "dry-run", false, "change nothing; list the callers that would be forgotten")
	cliapp.ReasonFlag(cmd, &request.Reason)
	return cmd
}

// checkSelection rejects an empty filter. It is usually an unset shell variable, and must not
// widen the selection.
func checkSelection(request *donav1.ForgetCallersRequest, flags *pflag.FlagSet) error {
	selects := len(request.Ids) > 0 || request.Caller != "" || request.Region != ""
	switch {
	case flags.Changed("caller") && request.Caller == "":
		return cliapp.Usagef("--caller must not be empty")
	case flags.Changed("region") && request.Region == "":
		return cliapp.Usagef("--region must not be empty")
	case request.All && selects:
		return cliapp.Usagef("--all cannot be combined with an ID, --caller or --region")
	case !request.All && !selects:
		return cliapp.Usagef("dona caller forget requires an ID, --caller, --region or --all")
	}
	return nil
}
