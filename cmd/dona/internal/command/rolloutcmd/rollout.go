// Package rolloutcmd implements dona rollout and dona deploy, which shift traffic to a new
// variant. Package cli adds them to the command tree.
package rolloutcmd

import (
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Commands returns the top-level commands of this package.
func Commands(a *cliapp.App) []*cobra.Command {
	return []*cobra.Command{rolloutCommand(a), deployCommand(a)}
}

func rolloutCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("rollout", "Start, watch and control canary rollouts",
		startCommand(a), statusCommand(a), watchCommand(a), reportCommand(a), listCommand(a), replayCommand(a), acceptCommand(a), previewCommand(a),
		controlCommand(a, "rollout", "pause", "Pause a rollout at its current weights; a breach still rolls it back", donav1.ControlRolloutRequest_ACTION_PAUSE),
		controlCommand(a, "rollout", "resume", "Resume a paused rollout", donav1.ControlRolloutRequest_ACTION_RESUME),
		controlCommand(a, "rollout", "approve", "Approve the step that is awaiting approval", donav1.ControlRolloutRequest_ACTION_APPROVE),
		promoteCommand(a),
		controlCommand(a, "rollout", "abort", "Stop a rollout and return the weights to stable; flags can still route to the canary", donav1.ControlRolloutRequest_ACTION_ABORT),
		rollbackCommand(a), liftCommand(a), weightsCommand(a))
	cmd.Example = `  dona rollout watch web --variant v2
  dona rollout report web
  dona rollout rollback web`
	return cmd
}

func statusCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "status SERVICE",
		Short:   "Show a service's latest rollout",
		Example: "  dona rollout status web",
		Args:    cliapp.Args("SERVICE"),
		RunE:    a.RunWithHost(func(c *cliapp.Conn, args []string) error { return showRollout(a, c, args[0]) }),
	}
}

func showRollout(a *cliapp.App, c *cliapp.Conn, service string) error {
	reply, err := c.Status(service)
	if err != nil {
		return err
	}
	if reply.GetRollout() == nil {
		return noRollout(service)
	}
	if !a.SummaryReplacesStderr(reply.GetRollout()) {
		warnAboutRollout(a, &render.Warned{}, reply.GetRollout())
	}
	return a.Print(reply.GetRollout(), func() []string { return a.Style().Release(render.RolloutOf(reply)) })
}

func noRollout(service string) error {
	return cliapp.Failf("NOT_FOUND", "%s has no rollout; start one with: dona rollout start %s --canary VARIANT --stable VARIANT", service, service)
}

// controlCommand returns a command that sends an action without a variant.
func controlCommand(a *cliapp.App, parent, verb, short string, action donav1.ControlRolloutRequest_Action) *cobra.Command {
	request := &donav1.ControlRolloutRequest{Action: action}
	cmd := &cobra.Command{
		Use:     verb + " SERVICE",
		Short:   short,
		Example: "  dona " + parent + " " + verb + " web",
		Args:    cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request.Service = args[0]
			return sendControl(a, cmd, verb, request)
		},
	}
	controlFlags(cmd, request)
	return cmd
}

func controlFlags(cmd *cobra.Command, request *donav1.ControlRolloutRequest) {
	cmd.Flags().StringVar(&request.RolloutId, "rollout", "", "fail unless this is the `ID` of the service's newest rollout")
	cliapp.ReasonFlag(cmd, &request.Reason)
}

func rollbackCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.ControlRolloutRequest{Action: donav1.ControlRolloutRequest_ACTION_ROLLBACK}
	cmd := &cobra.Command{
		Use:   "rollback SERVICE",
		Short: "Return all traffic to stable and quarantine the canary, also after promotion",
		Example: `  dona rollout rollback web
  dona rollout rollback web --to v1`,
		Long: `Return all traffic to the stable variant of the latest rollout, or to any standby or
retired variant, and quarantine the variant that it replaces.

If the earlier variant is not running, start it afterwards. The current one serves
until then.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkNames(cmd, "to"); err != nil {
				return err
			}
			if request.Service = args[0]; request.Variant != "" {
				request.Action = donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO
			}
			return sendControl(a, cmd, "rollback", request)
		},
	}
	cmd.Flags().StringVar(&request.Variant, "to", "", "standby or retired `VARIANT` to return to (default: the latest rollout's stable variant)")
	controlFlags(cmd, request)
	return cmd
}

func promoteCommand(a *cliapp.App) *cobra.Command {
	var reason string
	var all bool
	cmd := &cobra.Command{
		Use:     "promote SERVICE",
		Short:   "Advance a rollout to its next step now, or finish it with --all",
		Example: "  dona rollout promote web --all --reason 'urgent fix'",
		Args:    cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			action := donav1.ControlRolloutRequest_ACTION_PROMOTE_STEP
			if all {
				action = donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL
			}
			return sendControl(a, cmd, "promote", &donav1.ControlRolloutRequest{Service: args[0], Action: action, Reason: reason})
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "skip the remaining steps and their checks, and send the standby no further request; the promotion is marked unverified")
	cliapp.ReasonFlag(cmd, &reason)
	return cmd
}

func liftCommand(a *cliapp.App) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "lift SERVICE VARIANT...",
		Short: "Allow variants that were rolled back or aborted to be released again",
		Long: `Lift the quarantine of a variant that was rolled back, or cancel the retirement of
one that was aborted. With automatic rollouts, it gets a new rollout when it runs,
unless a newer variant has been promoted or is waiting.`,
		Example: "  dona rollout lift web v2",
		Args: func(cmd *cobra.Command, args []string) error {
			variants := slices.Repeat([]string{"VARIANT"}, max(1, len(args)-1))
			return cliapp.Args(append([]string{"SERVICE"}, variants...)...)(cmd, args)
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			for _, variant := range args[1:] {
				request := &donav1.ControlRolloutRequest{Service: args[0], Variant: variant, Reason: reason, Action: donav1.ControlRolloutRequest_ACTION_LIFT_QUARANTINE}
				if err := sendControl(a, cmd, "lift", request); err != nil {
					return err
				}
			}
			return nil
		},
	}
	cliapp.ReasonFlag(cmd, &reason)
	return cmd
}

func sendControl(a *cliapp.App, cmd *cobra.Command, verb string, request *donav1.ControlRolloutRequest) error {
	if err := limits.Text(request.GetReason(), limits.ReasonLen); err != nil {
		return cliapp.Usagef("--reason %v", err)
	}
	return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
		return cliapp.CallAndPrint(c, fmt.Sprintf("%s %s", verb, request.GetService()), c.Control.ControlRollout, request, func(st *donav1.RolloutStatus) []string {
			if request.GetAction() == donav1.ControlRolloutRequest_ACTION_LIFT_QUARANTINE {
				return []string{fmt.Sprintf("%s: the quarantine of %s is lifted", request.GetService(), request.GetVariant())}
			}
			if to := request.GetVariant(); to != "" && to != st.GetStableVariant() {
				return []string{fmt.Sprintf("%s: %s already has all traffic", request.GetService(), to)}
			}
			return []string{render.Line(render.Rollout{Status: st})}
		})
	})
}
