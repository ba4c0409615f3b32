// Package servicecmd implements the commands that show and configure a service: status,
// services, service, policy, share and ingress. Package cli adds them to the command tree.
package servicecmd

import (
	"cmp"
	"slices"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Commands returns the top-level commands of this package.
func Commands(a *cliapp.App) []*cobra.Command {
	return []*cobra.Command{statusCommand(a), servicesCommand(a), serviceCommand(a), policyCommand(a), shareCommand(a), ingressCommand(a)}
}

func statusCommand(a *cliapp.App) *cobra.Command {
	var watch, stable bool
	cmd := &cobra.Command{
		Use:   "status [SERVICE]",
		Short: "Show endpoints, weights, rollout and flags of one service or of all services",
		Example: `  dona status
  dona status web --watch`,
		Args: func(cmd *cobra.Command, args []string) error {
			if stable && (watch || len(args) == 0) {
				return cliapp.Usagef("dona status --stable requires a SERVICE, and cannot be combined with --watch")
			}
			if len(args) == 0 {
				if watch {
					return cliapp.Usagef("dona status --watch requires a SERVICE")
				}
				return nil
			}
			return cliapp.Args("SERVICE")(cmd, args)
		},
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			switch {
			case len(args) == 0:
				return showOverview(a, c)
			case stable:
				return showStable(a, c, args[0])
			case watch:
				return watchStatus(a, c, args[0])
			}
			reply, err := c.Status(args[0])
			if err != nil {
				return err
			}
			text := addLocalState(a, args[0], reply)
			return a.Print(reply, func() []string { return append(a.Style().StatusLead(reply), text()...) })
		}),
	}
	cmd.Flags().BoolVarP(&watch, "watch", "w", false, "watch for changes")
	cmd.Flags().BoolVar(&stable, "stable", false, "print only the name of the stable variant, which is empty before the first release")
	return cmd
}

func servicesCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "services",
		Short:   "List services",
		Example: "  dona services",
		Args:    cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			return cliapp.CallAndPrint(c, "services", c.Control.ListServices, &donav1.ListServicesRequest{}, func(reply *donav1.ListServicesReply) []string {
				if len(reply.GetServices()) == 0 {
					return []string{noServicesMessage(c)}
				}
				return slices.Sorted(slices.Values(reply.GetServices()))
			})
		}),
	}
}

func noServicesMessage(c *cliapp.Conn) string {
	return "the host at " + c.Target + " has no services yet; a service is created with its first endpoint, flag or policy"
}

// showOverview prints a summary of every service, or only their names with --json.
func showOverview(a *cliapp.App, c *cliapp.Conn) error {
	if a.JSON {
		reply, err := cliapp.Call(c, "services", c.Control.ListServices, &donav1.ListServicesRequest{})
		if err != nil {
			return err
		}
		return a.PrintProto(reply)
	}
	all, corrupt, err := listSummaries(c, donav1.SummaryView_SUMMARY_VIEW_STATUS)
	if err != nil {
		return err
	}
	defer mentionPool(a, c)
	if len(all)+len(corrupt) == 0 {
		return a.PrintLines(noServicesMessage(c))
	}
	if err := a.PrintLines(a.Style().Attention(all)...); err != nil {
		return err
	}
	shown := map[string]bool{} // every service has the alarms about the store
	for _, s := range all {
		if outage := s.GetStatus().GetOutage(); outage != "" {
			a.Warnf("%s: %s; see dona status %[1]s", s.Service, outage)
		}
		for _, alarm := range s.GetStatus().GetAlarms() {
			summarized := a.Style().Covers(s.Rollout, alarm) && a.SummaryReplacesStderr(s.Rollout)
			if !shown[alarm] && !summarized {
				a.Warnf("%s: alarm: %s", s.Service, render.Clean(alarm))
			}
			shown[alarm] = true
		}
	}
	return cmp.Or(a.PrintLines(a.Style().Overview(all)...), a.OmittedError(corrupt))
}

func watchStatus(a *cliapp.App, c *cliapp.Conn, service string) error {
	return a.WatchStatus(c, service, func(reply *donav1.StatusReply) (bool, error) {
		text := addLocalState(a, service, reply)
		if a.JSON {
			return false, a.PrintProto(reply)
		}
		return false, a.DrawWithLead(a.Style().StatusLead(reply), text())
	})
}

func serviceCommand(a *cliapp.App) *cobra.Command {
	list := servicesCommand(a)
	list.Use, list.Example = "list", "  dona service list"
	cmd := cliapp.Group("service", "List and delete services", list, serviceDeleteCommand(a))
	cmd.Example = "  dona service delete checkout --reason 'replaced by shop'"
	return cmd
}
