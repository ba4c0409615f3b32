package rolloutcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/sharedenv"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// watcher prints the progress of a rollout or variant until it has a result.
type watcher struct {
	*cliapp.App
	exitOnApproval bool
	adaptSummary   func(*donav1.RolloutStatus) // may be nil
	printed        render.Printed
	hasLine        bool            // a pipe has received its first line
	summarized     map[string]bool // by render.SummaryMark
	warned         render.Warned
	start          quietStart
	rehearsed      string          // ID of the rollout whose rehearsal has been printed
	shownChecks    map[string]bool // by rollout, check and verdict
}

func watchCommand(a *cliapp.App) *cobra.Command {
	w := watcher{App: a}
	var variant string
	var maxWait time.Duration
	cmd := &cobra.Command{
		Use:     "watch SERVICE",
		Short:   "Wait for the result of a rollout; exit 0 if it is PROMOTED",
		Example: "  dona rollout watch web --variant v2 --max-wait 30m",
		Long: `Wait for the result of the service's latest rollout. With --variant, wait for
that version's result, even if its rollout has not started or has long ended.

Exit codes: 0 promoted, 1 rolled back or aborted, 7 superseded (1 without
--variant), 8 approval required, 9 no host was available, 10 --max-wait expired.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			if err := checkNames(cmd, "variant"); err != nil {
				return err
			}
			if maxWait < 0 {
				return cliapp.Usagef("--max-wait must not be negative, got %s", maxWait)
			}
			ctx, expire := context.WithCancel(cmd.Context())
			defer expire()
			if maxWait > 0 { // not a deadline, which the host would report as a failure
				defer time.AfterFunc(maxWait, expire).Stop()
			}
			if variant != "" {
				err = w.watchVariant(ctx, args[0], variant)
			} else {
				err = a.WithHost(ctx, func(c *cliapp.Conn) error { return w.watchRollout(c, args[0], "", 0) })
			}
			if errors.Is(err, context.Canceled) && cmd.Context().Err() == nil {
				return cliapp.WaitExpired(args[0], maxWait)
			}
			return err
		},
	}
	f := cmd.Flags()
	f.StringVar(&variant, "variant", "", "wait for the result of this version")
	f.BoolVar(&w.exitOnApproval, "exit-on-approval", false, "exit 8 when a step awaits approval")
	f.DurationVar(&maxWait, "max-wait", 0, "exit 10 if there is no result after this long (default: no limit)")
	return cmd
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
	return (&watcher{App: a}).watchRollout(c, service, id, stepDuration)
}

// WatchVariant prints the progress of a variant until it has a result, and fails unless it was promoted.
// adaptSummary edits the summary of each status before it is printed as text.
func WatchVariant(ctx context.Context, a *cliapp.App, service, variant string, exitOnApproval bool, adaptSummary func(*donav1.RolloutStatus)) error {
	return (&watcher{App: a, exitOnApproval: exitOnApproval, adaptSummary: adaptSummary}).watchVariant(ctx, service, variant)
}

func (w *watcher) watchRollout(c *cliapp.Conn, service, id string, stepDuration time.Duration) error {
	defer w.start.reveal()
	return w.WatchStatus(c, service, func(reply *donav1.StatusReply) (bool, error) {
		w.start.Lock()
		defer w.start.Unlock()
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
		err := w.show(update{message: st, view: view, summarized: st, line: render.Line(view), mark: render.Mark(view), starting: render.StartingLine(st)})
		w.showEvidence(c, st)
		switch {
		case err != nil || st.GetState() == donav1.RolloutStatus_STATE_PROMOTED:
			return true, err
		case render.Ended(st.GetState()):
			w.warnAboutSharedEnv(service, st.GetCanaryVariant())
			adviseAccepting(w.App, st)
			result := fmt.Sprintf("%s: the rollout of %s ended %s", st.GetService(), st.GetCanaryVariant(), render.State(st.GetState()))
			return true, w.EndedError(st, result, st.GetReason())
		}
		return false, w.checkApproval(st)
	})
}

func (w *watcher) watchVariant(ctx context.Context, service, variant string) error {
	c, err := w.Dial(ctx, nil)
	if err != nil {
		return err
	}
	defer c.Close()
	defer w.start.reveal()
	return watchAfterRestart(c, service, variant, func(v *donav1.VariantStatus) (bool, error) {
		w.start.Lock()
		defer w.start.Unlock()
		line, mark := render.VariantLine(v)
		if v.GetState() == donav1.VariantStatus_STATE_UNKNOWN {
			line += "; if you have started it, check both names with: dona status " + service
		}
		rollout := render.CurrentRollout(v)
		err := w.show(update{
			message: v, view: render.Rollout{Status: rollout}, summarized: render.SummarizedRollout(v),
			line: line, mark: mark, starting: render.VariantStartingLine(v),
		})
		w.showEvidence(c, rollout)
		switch {
		case err != nil:
			return true, err
		case render.Rejected(v):
			return true, w.explainRejection(v)
		case v.GetOutcome() == donav1.VariantStatus_OUTCOME_PROMOTED:
			if v.GetState() != donav1.VariantStatus_STATE_SERVING {
				w.Note(fmt.Sprintf("%s: %s was promoted, but has since been replaced; %s", service, variant, render.GoBack(v)))
			}
			return true, nil
		case v.GetOutcome() == donav1.VariantStatus_OUTCOME_SUPERSEDED || v.GetStop():
			return true, &cliapp.Error{Exit: cliapp.ExitSuperseded, Kind: "SUPERSEDED", Message: fmt.Sprintf("%s: %s was superseded: %s", service, variant, v.GetReason())}
		}
		return false, w.checkApproval(rollout)
	})
}

// explainRejection prints what to do about a variant that was not released, and returns the error.
func (w *watcher) explainRejection(v *donav1.VariantStatus) error {
	rollout := render.CurrentRollout(v)
	w.warnAboutSharedEnv(v.GetService(), v.GetVariant())
	adviseAccepting(w.App, v.GetRollout())
	cause := render.RejectionCause(v)
	switch advice := render.ReportAdvice(rollout); {
	case w.JSON:
		cause = cmp.Or(v.GetReason(), rollout.GetReason())
	case advice != "" && !w.Screen.Live(): // on a terminal, the block has it
		w.Note(advice)
	}
	return w.EndedError(rollout, fmt.Sprintf("%s: %s was not released", v.GetService(), v.GetVariant()), cause)
}

func (w *watcher) warnAboutSharedEnv(service, rolledBack string) {
	if warning := sharedenv.Warning(service, rolledBack); warning != "" {
		w.Warnf("%s", warning)
	}
}

// warnAboutRollout prints the new warnings of a rollout, which may be nil. With --json, they are
// only a field of its status.
func warnAboutRollout(a *cliapp.App, warned *render.Warned, st *donav1.RolloutStatus) {
	if a.JSON {
		return
	}
	for _, warning := range warned.Add(st) {
		a.Note("warning: " + warning)
	}
}

func (w *watcher) checkApproval(st *donav1.RolloutStatus) error {
	if !w.exitOnApproval || !st.GetAwaitingApproval() {
		return nil
	}
	return &cliapp.Error{Exit: cliapp.ExitApproval, Kind: "APPROVAL_REQUIRED", Message: fmt.Sprintf(
		"%s: step %d of the rollout of %s awaits approval; continue with: dona rollout approve %[1]s", st.GetService(), st.GetStepIndex()+1, st.GetCanaryVariant())}
}
