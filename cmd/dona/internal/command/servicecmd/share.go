package servicecmd

import (
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/person"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func shareCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("share", "Manage which services may discover and call a service",
		shareAddCommand(a), shareRemoveCommand(a), shareSetCommand(a), shareShowCommand(a), shareClearCommand(a))
	cmd.Example = "  dona share set checkout --consumer shop,edge\n  dona share add db --consumer blog"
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
		Long: `--consumer replaces the list of consumers. The rule keeps its regions unless you pass --region
or --clear-regions. If a connected caller would lose access, the command names it, changes
nothing and exits 4; to revoke a caller's access, use dona share remove.

Servers with mTLS reject the calls of other services; --region restricts only discovery. Only
the consumers that you name receive the service's server-only flags; name them beside '*' to
keep discovery open. '*' includes no person, not even an admin.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request.Service = args[0]
			if len(request.Consumers) == 0 {
				return cliapp.Usagef("--consumer is required: specify services, or '*' for all; to remove the rule, run dona share clear")
			}
			if err := checkConsumers(request.Consumers); err != nil {
				return err
			}
			if err := checkRegions(request.AllowedRegions, request.ClearRegions); err != nil {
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
	fl.StringSliceVar(&request.Consumers, "consumer", nil, "service allowed to watch, '*' for all, or a person such as person/alice; may be repeated")
	fl.StringSliceVar(&request.AllowedRegions, "region", nil, "region that consumers may watch from; may be repeated; replaces the current list")
	fl.BoolVar(&request.ClearRegions, "clear-regions", false, "let consumers watch from every region")
	forceFlag(cmd, &request.Force)
	return cmd
}

func checkConsumers(consumers []string) error {
	for _, consumer := range consumers {
		if err := person.CheckOr(consumer, limits.Service); consumer != "*" && err != nil {
			return cliapp.Usagef("--consumer %v", err)
		}
	}
	return nil
}

func shareAddCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.ChangeConsumersRequest{}
	cmd := &cobra.Command{
		Use:     "add SERVICE --consumer SERVICE",
		Short:   "Let more services discover and call a service",
		Example: "  dona share add db --consumer blog\n  dona share add db --consumer person/alice",
		Long: `The rule keeps its other consumers and its regions. An HTTP service without a rule already
admits everyone, so once it is in use, give it its first rule with dona share set.`,
		Args: cliapp.Args("SERVICE"),
		RunE: changeConsumers(a, request),
	}
	cmd.Flags().StringSliceVar(&request.Add, "consumer", nil, "service to admit, '*' for all, or a person such as person/alice; may be repeated")
	return cmd
}

func shareRemoveCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.ChangeConsumersRequest{}
	cmd := &cobra.Command{
		Use:     "remove SERVICE --consumer SERVICE",
		Short:   "Stop some services from discovering and calling a service",
		Example: "  dona share remove db --consumer blog",
		Long: `The rule keeps its other consumers and its regions. After the last consumer is removed, no
other service may call. The command fails if the rule does not list a consumer, or if '*' would
still admit it. Removing '*' exits 4 if that would cut off a connected caller that you do not name.`,
		Args: cliapp.Args("SERVICE"),
		RunE: changeConsumers(a, request),
	}
	cmd.Flags().StringSliceVar(&request.Remove, "consumer", nil, "service or person to exclude, or '*'; may be repeated")
	forceFlag(cmd, &request.Force)
	return cmd
}

func changeConsumers(a *cliapp.App, request *donav1.ChangeConsumersRequest) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) error {
		request.Service = args[0]
		consumers := slices.Concat(request.Add, request.Remove)
		if len(consumers) == 0 {
			return cliapp.Usagef("--consumer is required")
		}
		if err := checkConsumers(consumers); err != nil {
			return err
		}
		return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
			change := donav1.NewSharingClient(c.GRPC).ChangeConsumers
			if _, err := cliapp.Call(c, "sharing of "+request.Service, change, request); err != nil {
				return err
			}
			return showSharing(a, c, request.Service)
		})
	}
}

func shareShowCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "show SERVICE",
		Short: "Show which consumers may watch a service",
		Args:  cliapp.Args("SERVICE"),
		RunE:  a.RunWithHost(func(c *cliapp.Conn, args []string) error { return showSharing(a, c, args[0]) }),
	}
}

// showSharing prints a service's sharing rule. The JSON of an unrestricted service has
// neither consumers nor nobody.
func showSharing(a *cliapp.App, c *cliapp.Conn, service string) error {
	reply, err := c.Status(service)
	if err != nil {
		return err
	}
	warnSilentPorts(a, reply)
	shared := reply.GetShared()
	if shared == nil {
		shared = &donav1.SharedService{Service: service}
	}
	return a.Print(shared, func() []string { return a.Style().Shared(reply) })
}

// warnSilentPorts names the mTLS ports that cannot have received a change of the rule.
func warnSilentPorts(a *cliapp.App, status *donav1.StatusReply) {
	var ids []string
	for _, spare := range status.GetConfig().GetLastResort().GetEndpoints() {
		if spare.GetCause() == donav1.LastResortEndpoint_CAUSE_SILENT && spare.GetEndpoint().GetMtls() {
			ids = append(ids, spare.GetEndpoint().GetId())
		}
	}
	for _, primary := range status.GetConnections().GetPrimaries() {
		silent := primary.GetState() == donav1.Primary_STATE_SILENT || primary.GetState() == donav1.Primary_STATE_SILENT_SERVING
		if silent && primary.GetEndpoint().GetMtls() {
			ids = append(ids, primary.GetEndpointId())
		}
	}
	if len(ids) > 0 {
		slices.Sort(ids)
		a.Warnf("these endpoints have lost contact with the hosts, and may still admit callers by an earlier rule: %s", render.Clean(strings.Join(slices.Compact(ids), ", ")))
	}
}

func shareClearCommand(a *cliapp.App) *cobra.Command {
	var force bool
	cmd := &cobra.Command{
		Use:   "clear SERVICE",
		Short: "Delete a service's rule, which opens an HTTP service and closes a TCP service",
		Args:  cliapp.Args("SERVICE"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			request := &donav1.SetSharedServiceRequest{Service: args[0], Delete: true, Force: force}
			response, err := cliapp.Call(c, "sharing of "+args[0], c.Control.SetSharedService, request)
			if err != nil {
				return err
			}
			// The host decides what the lack of a rule means.
			reply, err := c.Status(args[0])
			if err != nil {
				return err
			}
			text := fmt.Sprintf("every workload may watch %s", args[0])
			if reply.GetShared().GetNobody() {
				text = fmt.Sprintf("%s is a TCP service, so no other service may call it now; to admit one, run dona share add %[1]s --consumer SERVICE", args[0])
			}
			return a.Print(response, func() []string { return []string{text} })
		}),
	}
	forceFlag(cmd, &force)
	return cmd
}
