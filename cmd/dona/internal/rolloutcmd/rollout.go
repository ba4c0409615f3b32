// Package rolloutcmd implements dona rollout and dona deploy, which shift traffic to a new
// variant. Package cli adds them to the command tree.
package rolloutcmd

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Commands returns the top-level commands of this package.
func Commands(a *cliapp.App) []*cobra.Command {
	return []*cobra.Command{rolloutCommand(a), deployCommand(a)}
}

func rolloutCommand(a *cliapp.App) *cobra.Command {
	return cliapp.Group("rollout", "Start, watch and control canary rollouts",
		startCommand(a), statusCommand(a), watchCommand(a),
		controlCommand(a, "pause", "Pause a rollout at its current weights; a breach still rolls it back", donav1.ControlRolloutRequest_ACTION_PAUSE),
		controlCommand(a, "resume", "Resume a paused rollout", donav1.ControlRolloutRequest_ACTION_RESUME),
		controlCommand(a, "approve", "Approve the step that is awaiting approval", donav1.ControlRolloutRequest_ACTION_APPROVE),
		promoteCommand(a),
		controlCommand(a, "abort", "Stop a rollout and return the weights to stable; flags can still route to the canary", donav1.ControlRolloutRequest_ACTION_ABORT),
		controlCommand(a, "rollback", "Return all traffic to stable and quarantine the canary, also after promotion", donav1.ControlRolloutRequest_ACTION_ROLLBACK),
		liftCommand(a), weightsCommand(a))
}

func statusCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "status SERVICE",
		Short: "Show a service's latest rollout",
		Args:  cliapp.Args("SERVICE"),
		RunE:  a.RunWithHost(func(c *cliapp.Conn, args []string) error { return showRollout(a, c, args[0]) }),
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
	return a.Print(reply.GetRollout(), func() []string { return a.Style().Block(render.RolloutOf(reply)) })
}

func noRollout(service string) error {
	return cliapp.Failf("NOT_FOUND", "%s has no rollout; start one with: dona rollout start %s --canary VARIANT --stable VARIANT", service, service)
}

func watchCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "watch SERVICE",
		Short: "Watch a rollout until it finishes; exit 0 if it is PROMOTED, 1 otherwise",
		Args:  cliapp.Args("SERVICE"),
		RunE:  a.RunWithHost(func(c *cliapp.Conn, args []string) error { return watchLatest(a, c, args[0], 0) }),
	}
}

// watchLatest watches the latest rollout of a service until it ends. stepDuration is 0 if
// unknown.
func watchLatest(a *cliapp.App, c *cliapp.Conn, service string, stepDuration time.Duration) error {
	return Watch(a, c, service, "", stepDuration)
}

// Watch prints the progress of a rollout until it ends, and fails unless it is promoted. id
// must be the service's latest rollout; empty selects the first one seen. stepDuration is 0 if
// unknown.
func Watch(a *cliapp.App, c *cliapp.Conn, service, id string, stepDuration time.Duration) error {
	var mark string
	return a.WatchStatus(c, service, func(reply *donav1.StatusReply) (bool, error) {
		st := reply.GetRollout()
		if st == nil {
			return true, noRollout(service)
		}
		if id == "" {
			id = st.GetId()
		}
		if id != st.GetId() {
			return true, cliapp.Failf("ENDED", "%s: the rollout was replaced by another; watch that one with: dona rollout watch %s", service, service)
		}
		view := render.RolloutOf(reply)
		view.StepDwell = stepDuration
		if err := showStep(a, view, &mark); err != nil {
			return true, err
		}
		return outcome(st)
	})
}

// showStep prints one status of a watched rollout. mark identifies the last line printed, so
// that it is not repeated.
func showStep(a *cliapp.App, view render.Rollout, mark *string) error {
	switch {
	case a.JSON:
		return a.PrintProto(view.Status)
	case a.Screen.Live():
		return a.Draw(a.Style().Block(view))
	}
	if m := render.Mark(view); m != *mark {
		*mark = m
		return a.PrintLines(time.Now().Format(time.TimeOnly) + " " + render.Line(view))
	}
	return nil
}

// outcome reports whether a rollout has ended, with an error unless it was promoted.
func outcome(st *donav1.RolloutStatus) (bool, error) {
	if !render.Ended(st.GetState()) {
		return false, nil
	}
	if st.GetState() == donav1.RolloutStatus_STATE_PROMOTED {
		return true, nil
	}
	return true, cliapp.Failf("ENDED", "%s: the rollout of %s ended %s: %s", st.GetService(), st.GetCanaryVariant(), render.State(st.GetState()), st.GetReason())
}

// controlCommand returns a command that sends action with only a reason.
func controlCommand(a *cliapp.App, verb, short string, action donav1.ControlRolloutRequest_Action) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   verb + " SERVICE",
		Short: short,
		Args:  cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return sendControl(a, cmd, verb, &donav1.ControlRolloutRequest{Service: args[0], Action: action, Reason: reason})
		},
	}
	cliapp.ReasonFlag(cmd, &reason)
	return cmd
}

func promoteCommand(a *cliapp.App) *cobra.Command {
	var reason string
	var all bool
	cmd := &cobra.Command{
		Use:   "promote SERVICE",
		Short: "Advance a rollout to its next step now, or finish it with --all",
		Args:  cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			action := donav1.ControlRolloutRequest_ACTION_PROMOTE_STEP
			if all {
				action = donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL
			}
			return sendControl(a, cmd, "promote", &donav1.ControlRolloutRequest{Service: args[0], Action: action, Reason: reason})
		},
	}
	cmd.Flags().BoolVar(&all, "all", false, "skip the remaining steps and their checks; the promotion is marked unverified")
	cliapp.ReasonFlag(cmd, &reason)
	return cmd
}

func liftCommand(a *cliapp.App) *cobra.Command {
	var reason string
	cmd := &cobra.Command{
		Use:   "lift SERVICE VARIANT",
		Short: "Lift the quarantine of a variant that was rolled back",
		Args:  cliapp.Args("SERVICE", "VARIANT"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return sendControl(a, cmd, "lift", &donav1.ControlRolloutRequest{
				Service: args[0], Variant: args[1], Reason: reason,
				Action: donav1.ControlRolloutRequest_ACTION_LIFT_QUARANTINE,
			})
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
			return []string{render.Line(render.Rollout{Status: st})}
		})
	})
}
