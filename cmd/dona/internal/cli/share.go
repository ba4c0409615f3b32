package cli

import (
	"fmt"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (a *app) shareCommand() *cobra.Command {
	return group("share", "Manage service discovery access control",
		a.shareSetCommand(), a.shareShowCommand(), a.shareClearCommand())
}

func (a *app) shareSetCommand() *cobra.Command {
	request := &donav1.SetSharedServiceRequest{}
	cmd := &cobra.Command{
		Use:   "set SERVICE --consumer SERVICE",
		Short: "Restrict discovery of a service to specific consumers and regions",
		Long: `Restrict discovery of a service to specific consumers and regions. This replaces the
existing rule. Watch streams of consumers that lose access are closed immediately.

  dona share set checkout --consumer shop,edge --region eu-west
  dona share set checkout --consumer '*' --region eu-west`,
		Args: positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request.Service = args[0]
			if len(request.Consumers) == 0 {
				return usage("--consumer is required: specify services, or '*' for all; to remove the restriction, run dona share clear")
			}
			for _, consumer := range request.Consumers {
				if err := limits.Service(consumer); consumer != "*" && err != nil {
					return usage("--consumer %v", err)
				}
			}
			if err := checkRegions(request.AllowedRegions); err != nil {
				return err
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				if _, err := call(c, "sharing of "+request.Service, c.control.SetSharedService, request); err != nil {
					return err
				}
				return a.showShared(c, request.Service)
			})
		},
	}
	fl := cmd.Flags()
	fl.StringSliceVar(&request.Consumers, "consumer", nil, "service allowed to watch, or '*'; may be repeated")
	fl.StringSliceVar(&request.AllowedRegions, "region", nil, "region that consumers may watch from; may be repeated")
	return cmd
}

func (a *app) shareShowCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "show SERVICE",
		Short: "Show which consumers may watch a service",
		Args:  positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error { return a.showShared(c, args[0]) })
		},
	}
}

// showShared shows the sharing as the host has it. JSON of a service that everyone
// may watch has no consumers.
func (a *app) showShared(c *connection, service string) error {
	reply, err := c.status(service)
	if err != nil {
		return err
	}
	shared := reply.GetShared()
	if shared == nil {
		shared = &donav1.SharedService{Service: service}
	}
	return a.answer(shared, func() []string { return a.style().Shared(reply) })
}

func (a *app) shareClearCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "clear SERVICE",
		Short: "Allow every workload to watch a service",
		Args:  positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error {
				reply, err := call(c, "sharing of "+args[0], c.control.SetSharedService, &donav1.SetSharedServiceRequest{Service: args[0], Delete: true})
				if err != nil {
					return err
				}
				return a.answer(reply, func() []string { return []string{fmt.Sprintf("every workload may watch %s", args[0])} })
			})
		},
	}
}
