package servicecmd

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func shareCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("share", "Manage service discovery access control",
		shareSetCommand(a), shareShowCommand(a), shareClearCommand(a))
	cmd.Example = "  dona share set checkout --consumer shop,edge"
	return cmd
}

func shareSetCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.SetSharedServiceRequest{}
	cmd := &cobra.Command{
		Use:   "set SERVICE --consumer SERVICE",
		Short: "Restrict discovery of a service to specific consumers and regions",
		Example: `  dona share set checkout --consumer shop,edge --region eu-west
  dona share set checkout --consumer '*' --region eu-west
  dona share set checkout --consumer '*,reports'`,
		Long: `This replaces the existing rule. Watch streams of consumers that lose access are closed
immediately. Servers that use the Go SDK's mTLS also reject their calls; --region
restricts only discovery. Only the consumers that you name receive the service's
server-only flags; name them beside '*' to keep discovery open.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request.Service = args[0]
			if len(request.Consumers) == 0 {
				return cliapp.Usagef("--consumer is required: specify services, or '*' for all; to remove the restriction, run dona share clear")
			}
			for _, consumer := range request.Consumers {
				if err := limits.Service(consumer); consumer != "*" && err != nil {
					return cliapp.Usagef("--consumer %v", err)
				}
			}
			if err := cliapp.CheckRegions(request.AllowedRegions); err != nil {
				return err
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				if _, err := cliapp.Call(c, "sharing of "+request.Service, c.Control.SetSharedService, request); err != nil {
					return err
				}
				return showSharing(a, c, request.Service)
			})
		},
	}
	fl := cmd.Flags()
	fl.StringSliceVar(&request.Consumers, "consumer", nil, "service allowed to watch, or '*'; may be repeated")
	fl.StringSliceVar(&request.AllowedRegions, "region", nil, "region that consumers may watch from; may be repeated")
	return cmd
}

func shareShowCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "show SERVICE",
		Short: "Show which consumers may watch a service",
		Args:  cliapp.Args("SERVICE"),
		RunE:  a.RunWithHost(func(c *cliapp.Conn, args []string) error { return showSharing(a, c, args[0]) }),
	}
}

// showSharing prints a service's sharing rule. The JSON of an unrestricted service has no
// consumers.
func showSharing(a *cliapp.App, c *cliapp.Conn, service string) error {
	reply, err := c.Status(service)
	if err != nil {
		return err
	}
	shared := reply.GetShared()
	if shared == nil {
		shared = &donav1.SharedService{Service: service}
	}
	return a.Print(shared, func() []string { return a.Style().Shared(reply) })
}

func shareClearCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "clear SERVICE",
		Short: "Allow every workload to watch a service",
		Args:  cliapp.Args("SERVICE"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			request := &donav1.SetSharedServiceRequest{Service: args[0], Delete: true}
			return cliapp.CallAndPrint(c, "sharing of "+args[0], c.Control.SetSharedService, request, func(*donav1.Empty) []string {
				return []string{fmt.Sprintf("every workload may watch %s", args[0])}
			})
		}),
	}
}
