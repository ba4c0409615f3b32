package poolcmd

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

func membersCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "members",
		Short:   "List gateways and checkers with their versions",
		Example: "  dona pool members",
		Long: `A member is silent after 15 s without a report. If it has not shut down, it is missing after
30 s, and has an alarm until it returns or you run "dona pool forget", for at most a day.`,
		Args: cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			list := controlplanev1.NewMembersClient(c.GRPC).ListMembers
			return cliapp.CallAndPrint(c, "members", list, &controlplanev1.ListMembersRequest{}, func(reply *controlplanev1.ListMembersResponse) []string {
				if len(reply.GetMembers()) == 0 {
					return []string{"no gateways or checkers"}
				}
				return a.Style().Members(reply.GetMembers(), time.Now())
			})
		}),
	}
}

func forgetCommand(a *cliapp.App) *cobra.Command {
	var all bool
	cmd := &cobra.Command{
		Use:   "forget [MEMBER...]",
		Short: "Clear the alarm of a gateway or checker that will not return",
		Example: `  dona pool forget gw-2
  dona pool forget --all`,
		Long: `MEMBER is the ID of a silent or missing gateway or checker in "dona pool members". It leaves
that list until it returns. Its proxies are reassigned with or without this command.`,
		Args: func(_ *cobra.Command, args []string) error {
			if all == (len(args) > 0) {
				return cliapp.Usagef("dona pool forget requires either a MEMBER or --all")
			}
			return nil
		},
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			forget := controlplanev1.NewMembersClient(c.GRPC).ForgetMembers
			return cliapp.CallAndPrint(c, "forget", forget, &controlplanev1.ForgetMembersRequest{Ids: args, All: all}, forgottenLines)
		}),
	}
	cmd.Flags().BoolVar(&all, "all", false, "forget every silent or missing member")
	return cmd
}

func forgottenLines(reply *controlplanev1.ForgetMembersResponse) (lines []string) {
	if len(reply.GetForgotten()) == 0 {
		return []string{"nothing to forget"}
	}
	for _, m := range reply.GetForgotten() {
		lines = append(lines, fmt.Sprintf("forgot %s %s", render.MemberKind(m), render.Clean(m.GetId())))
	}
	return lines
}
