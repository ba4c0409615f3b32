package cliapp

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// evaluationTimeout is the default --timeout of a dry run or replay, which may wait for a long test.
const evaluationTimeout = 31 * time.Minute

// DryRun has the flags with which a command evaluates its checks instead of changing anything.
type DryRun struct {
	Enabled bool
	run     []string
}

// AddFlags adds --dry-run and --run.
func (d *DryRun) AddFlags(cmd *cobra.Command) {
	cmd.Flags().BoolVar(&d.Enabled, "dry-run", false, "change nothing; evaluate each check once on the host, and exit 1 unless they pass")
	RunFlag(cmd, &d.run)
}

// RunFlag adds --run.
func RunFlag(cmd *cobra.Command, names *[]string) {
	cmd.Flags().StringArrayVar(names, "run", nil, "`NAME` of a script, webhook or test that a dry run or replay may call, or probe for a file's health probe; repeatable")
}

// Validate rejects --run alone, whose user does not expect a change.
func (d *DryRun) Validate() error {
	if len(d.run) > 0 && !d.Enabled {
		return Usagef("--run requires --dry-run")
	}
	return nil
}

// EvaluateChecks calls the host and prints its warnings.
func (a *App) EvaluateChecks(c *Conn, cmd *cobra.Command, req *donav1.EvaluateChecksRequest) (reply *donav1.EvaluateChecksReply, err error) {
	c.SetDefaultTimeout(cmd, evaluationTimeout)
	err = a.Busy("evaluating checks", func() (err error) {
		reply, err = Call(c, "evaluation", donav1.NewEvaluationsClient(c.GRPC).EvaluateChecks, req)
		return err
	})
	for _, warning := range reply.GetWarnings() {
		a.Warnf("%s", render.Clean(warning))
	}
	for _, p := range reply.GetProblems() {
		fmt.Fprintln(a.Stderr, render.Clean(fmt.Sprintf("%s:%d:%d: %s", p.File, p.Line, p.Column, p.Message)))
		err = Configf("the files are invalid")
	}
	return reply, err
}

// Print runs the dry run, and fails if a deciding check does not pass. A check that was skipped
// counts only if it was named.
func (d *DryRun) Print(a *App, c *Conn, cmd *cobra.Command, req *donav1.EvaluateChecksRequest) error {
	req.Run = d.run
	reply, err := a.EvaluateChecks(c, cmd, req)
	if err != nil {
		return err
	}
	var failed []string
	for _, r := range reply.Results {
		counts := r.Verdict != donav1.Verdict_VERDICT_UNSPECIFIED || slices.Contains(d.run, r.Name)
		if counts && !r.Advisory && r.Verdict != donav1.Verdict_VERDICT_PASS {
			failed = append(failed, r.Name)
		}
	}
	if err := a.Print(reply, func() []string { return render.DryRun(reply.Results) }); err != nil || len(failed) == 0 {
		return err
	}
	return a.FailAfterResultf("CHECK", "these checks did not pass: %s", render.Clean(strings.Join(slices.Compact(failed), ", ")))
}
