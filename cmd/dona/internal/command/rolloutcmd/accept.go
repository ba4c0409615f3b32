package rolloutcmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/evidence/classify"
	"github.com/dodona-project/dodona/internal/evidence/comparison"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/rehearse"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func acceptCommand(a *cliapp.App) *cobra.Command {
	request := &donav1.ControlRolloutRequest{Action: donav1.ControlRolloutRequest_ACTION_ACCEPT_DIFFERENCE}
	cmd := &cobra.Command{
		Use:   "accept SERVICE",
		Short: "Accept a deliberate difference between a variant and stable",
		Example: `  dona rollout accept web --variant v2
  dona rollout accept web --variant v3 --difference 'not-found:GET /cart'
  dona rollout accept web --variant v3 --difference check:tests:Favorites`,
		Long: `Make the compare gate ignore a deliberate difference, such as a removed page,
until the variant is promoted. Everything else is still compared. A variant that
supersedes it inherits the difference. To declare one in the repository instead,
list it under rollout.accept in the service file.

If the difference caused a rollback, this also lifts the quarantine, and a service
with automatic rollouts queues the variant again. Start its instances again if
they have exited.

The symptoms are failure, not-found, client-error, denied, redirect-loop, redirect,
empty, graphql-error and slow, and in a rehearsal also media-type, asset, cors and exception.
With inspect, there are also exposed, shape, which can name one field as in
'shape:GET /orders items[].price', and uncaught, with the ID from an error's warning.
"dona rollout report" lists the routes. A route without a method matches every
method, and one that ends in /** is a prefix.

A failure that your own check has named is check:CHECK:NAME. The check passes while
every failure that it names is accepted. A superseding variant inherits that only
if NAME is a built-in symptom.

Without --difference, this accepts every one of the release's own tests that
stopped it. To accept only some, name them as 'check:tests:SUITE > TEST',
or a whole suite as check:tests:SUITE.

The difference "migration" declares that the standby must get no requests
after the promotion to find out whether it does better.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			if err := checkNames(cmd, "variant"); err != nil {
				return err
			}
			if err := limits.Text(request.Reason, limits.ReasonLen); err != nil {
				return cliapp.Usagef("--reason %v", err)
			}
			request.Service = args[0]
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error { return accept(a, c, request) })
		},
	}
	cmd.Flags().StringVar(&request.Variant, "variant", "", "the variant that differs (default: the latest rollout's canary)")
	cmd.Flags().StringArrayVar(&request.Differences, "difference", nil, "`SYMPTOM[:ROUTE]` or check:CHECK:NAME to accept; repeatable (default: what caused the rollback)")
	cliapp.ReasonFlag(cmd, &request.Reason)
	return cmd
}

// checkNames validates the flags that were given, so that an empty shell variable cannot
// select the latest rollout.
func checkNames(cmd *cobra.Command, flags ...string) error {
	for _, name := range flags {
		flag := cmd.Flags().Lookup(name)
		if err := limits.Name(flag.Value.String()); err != nil && flag.Changed {
			return cliapp.Usagef("--%s %v", name, err)
		}
	}
	return nil
}

func accept(a *cliapp.App, c *cliapp.Conn, request *donav1.ControlRolloutRequest) error {
	st, err := cliapp.Call(c, "accept "+request.Service, c.Control.ControlRollout, request)
	if err != nil {
		return err
	}
	variant, rollout := cmp.Or(request.Variant, st.GetCanaryVariant()), st
	if variant != st.GetCanaryVariant() {
		rollout = nil
	}
	accepted := request.Differences
	if len(accepted) == 0 && rollout.GetDifference() != "" {
		first := rollout.GetDifference()
		accepted = classify.OnlyOwn(rollout.GetAccepted())
		isFirst := func(own string) bool { return own == first || classify.OwnName(own) == first }
		if !slices.ContainsFunc(accepted, isFirst) {
			accepted = slices.Insert(accepted, 0, first)
		}
	}
	warnAboutAccepted(a, variant, accepted, rollout)
	return a.Print(st, func() []string {
		var next string
		if err := c.WatchVariant(request.Service, variant, func(v *donav1.VariantStatus) (bool, error) {
			next = afterAccepting(v, rollout)
			return true, nil
		}); err != nil {
			next = "cannot read its state: " + err.Error()
		}
		line := fmt.Sprintf("%s: accepted %s for %s", request.Service, cmp.Or(render.Differences(accepted), "the difference"), variant)
		if len(request.Differences) == 0 && rollout.GetBreachedCheck() == rehearse.CheckName {
			line += ", and any other page on which the rehearsal found that symptom"
		}
		return []string{
			render.Clean(line),
			render.Clean(next),
		}
	})
}

// warnAboutAccepted reports differences that cover too much or too little. rollout may be nil.
func warnAboutAccepted(a *cliapp.App, variant string, accepted []string, rollout *donav1.RolloutStatus) {
	for _, difference := range accepted {
		if !strings.Contains(difference, ":") && difference != comparison.Migration {
			a.Warnf("%s names no route, so %s can be promoted even if every request has that symptom", limits.Quote(difference), variant)
		}
	}
	if remaining := rollout.GetDifferences(); len(remaining) > 0 {
		a.Warnf("%s has other differences, which are not accepted: %s", variant, render.Clean(render.Differences(remaining)))
	}
}

// adviseAccepting prints how to accept the differences of a rollback. With --json, they are only a
// field of its status.
func adviseAccepting(a *cliapp.App, st *donav1.RolloutStatus) {
	summarized := a.SummaryReplacesStderr(st) && render.Offers(st, donav1.ReleaseSummary_Action_KIND_REPORT) // which has this advice
	if a.JSON || summarized {
		return
	}
	for _, line := range render.AcceptAdvice(st) {
		a.Screen.Keep()
		_, _ = fmt.Fprintln(a.Stderr, line) // without the prefix of a note, so that it can be pasted
	}
}

// afterAccepting explains what happens to a variant next. rollout is its latest one, or nil;
// the status of a variant that is queued again no longer includes it.
func afterAccepting(v *donav1.VariantStatus, rollout *donav1.RolloutStatus) string {
	switch state, name := v.GetState(), v.GetVariant(); {
	case state == donav1.VariantStatus_STATE_ROLLING_OUT:
		return "its rollout continues, and everything else is still compared"
	case state == donav1.VariantStatus_STATE_QUARANTINED:
		return name + " is still quarantined; " + render.GoBack(v)
	case state == donav1.VariantStatus_STATE_RETIRED:
		return name + " is retired; " + render.GoBack(v)
	case state == donav1.VariantStatus_STATE_SERVING:
		return "this applies to " + name + " now, while an earlier version is its standby"
	case rollout.GetState() != donav1.RolloutStatus_STATE_ROLLED_BACK:
		return "this applies to the next rollout of " + name
	case v.GetAutomatic():
		return fmt.Sprintf("the quarantine is lifted and %s is queued again; start its instances again, then run: dona rollout watch %s --variant %[1]s", name, v.GetService())
	default:
		return "the quarantine is lifted; start the instances of " + name + " if they have exited, then repeat dona rollout start, or dona apply with --retry"
	}
}
