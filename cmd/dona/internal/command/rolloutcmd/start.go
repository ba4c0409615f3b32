package rolloutcmd

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/querylint"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// startFlags are the flags of dona rollout start.
type startFlags struct {
	canary, stable   string
	settings         settingFlags
	queries          queryFlags
	supersede, retry bool
	watch            bool
}

func startCommand(a *cliapp.App) *cobra.Command {
	var f startFlags
	var dryRun cliapp.DryRun
	cmd := &cobra.Command{
		Use:   "start SERVICE --canary VARIANT --stable VARIANT",
		Short: "Start a canary rollout",
		Example: `  dona rollout start checkout --canary v2 --stable v1 --watch

  # Wait for approval, then send 0.5% of the traffic for two minutes.
  dona rollout start checkout --canary v2 --stable v1 --steps 0:approve,0.5:2m,25,100

  # Add a check from an analysis plugin.
  dona rollout start checkout --canary v2 --stable v1 \
    --prometheus http://127.0.0.1:9090 \
    --query 'p99=histogram_quantile(0.99, sum by (le) (rate(latency_bucket{variant="{{canary}}"}[{{elapsed}}])))' \
    --max p99=0.5 --query-delay p99=1m

  # Run an installed script against the canary before it receives any traffic.
  dona rollout start checkout --canary v2 --stable v1 \
    --provider smoke=exec --when smoke=before-traffic`,
		Long: `The canary receives each step's share of the traffic in turn, and advances when the step
duration has elapsed and every check passes. A breach rolls it back. Missing data holds it
at the current step.

The rollout starts from the service's stored rollout settings, and flags override them.
A check is added to the stored ones, unless it has the name of one.

The default gate compares the calls that clients report, and tests whether the canary is
worse than stable. It needs no thresholds.
An error or latency limit that you set replaces that part of the comparison.
With --advisory compare, your own checks receive the comparison and decide instead.

--analysis-file accepts every setting of a check: a JSON array of
dona.v1.AnalysisQuery, or an object with that array under "analysis".
Add --dry-run to see what each check returns, without starting the rollout.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := f.request(a, args[0])
			if err := cmp.Or(err, dryRun.Validate()); err != nil {
				return err
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				if dryRun.Enabled {
					return dryRun.Print(a, c, cmd, &donav1.EvaluateChecksRequest{Service: args[0], Rollout: request})
				}
				return startRollout(a, c, request, &f)
			})
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&f.canary, "canary", "", "the variant to introduce")
	f.add(fl)
	dryRun.AddFlags(cmd)
	fl.BoolVarP(&f.watch, "watch", "w", false, "watch the rollout until it finishes")
	return cmd
}

// add adds the flags that rollouts and canary deployments share.
func (f *startFlags) add(fl *pflag.FlagSet) {
	fl.StringVar(&f.stable, "stable", "", "the variant that currently serves")
	f.settings.add(fl)
	fl.BoolVar(&f.supersede, "supersede", false, "replace the rollout in progress")
	fl.BoolVar(&f.retry, "retry", false, "allow a canary that was rolled back before; lifts its quarantine")
	f.queries.add(fl)
}

func (f *startFlags) request(a *cliapp.App, service string) (*donav1.StartRolloutRequest, error) {
	if err := limits.Name(f.canary); err != nil {
		return nil, cliapp.Usagef("--canary %v", err)
	}
	request, err := f.plan(a)
	if err != nil {
		return nil, err
	}
	request.Service, request.CanaryVariant = service, f.canary
	return request, nil
}

// plan returns the request without its service and canary.
func (f *startFlags) plan(a *cliapp.App) (*donav1.StartRolloutRequest, error) {
	if err := limits.Name(f.stable); err != nil {
		return nil, cliapp.Usagef("--stable %v", err)
	}
	request, err := f.settings.parse(a, &f.queries)
	if err != nil {
		return nil, err
	}
	request.StableVariant, request.Supersede, request.Retry = f.stable, f.supersede, f.retry
	return request, nil
}

// parseSteps reads a comma-separated list of PERCENT[:DURATION][:approve].
func parseSteps(text string) (steps []*donav1.RolloutStep, err error) {
	for part := range strings.SplitSeq(text, ",") {
		fields := strings.Split(strings.TrimSpace(part), ":")
		step := &donav1.RolloutStep{}
		if step.BasisPoints, err = cliapp.ParseBasisPoints(fields[0]); err != nil {
			return nil, cliapp.Usagef("--steps: each step %v", err)
		}
		for _, option := range fields[1:] {
			if option == "approve" {
				step.Approval = true
			} else if step.Seconds != 0 {
				return nil, cliapp.Usagef("--steps has %s: expected PERCENT[:DURATION][:approve]", limits.Quote(part))
			} else if step.Seconds, err = cliapp.ParseSeconds(option); err != nil {
				return nil, cliapp.Usagef("--steps has %s: expected PERCENT[:DURATION][:approve], and the duration %v", limits.Quote(part), err)
			}
		}
		steps = append(steps, step)
	}
	return steps, nil
}

// warnAboutChecks reports likely mistakes in the checks of r, which may be nil.
func warnAboutChecks(a *cliapp.App, r *donav1.StartRolloutRequest) {
	for _, q := range r.GetAnalysis() {
		if warning := querylint.CheckWarning(q); warning != "" {
			a.Warnf("%s", warning)
		}
	}
}

func startRollout(a *cliapp.App, c *cliapp.Conn, request *donav1.StartRolloutRequest, f *startFlags) error {
	service := request.GetService()
	warnAboutChecks(a, request)
	if _, err := callAndNote(a, c, "rollout of "+service, c.Control.StartRollout, request); err != nil {
		return err
	}
	warnAboutBackends(a, c, request)
	if !f.watch {
		return showRollout(a, c, service)
	}
	if !a.JSON && !a.Screen.Live() {
		if err := a.PrintLines(fmt.Sprintf("%s: the rollout of %s has started", render.Clean(service), render.Clean(request.GetCanaryVariant()))); err != nil {
			return err
		}
	}
	return watchLatest(a, c, service, time.Duration(request.GetStepSeconds())*time.Second)
}

// callAndNote makes a call that starts a rollout, and prints how the service's stored settings apply.
func callAndNote[Q, R any](a *cliapp.App, c *cliapp.Conn, operation string, rpc func(context.Context, Q, ...grpc.CallOption) (R, error), request Q) (R, error) {
	var trailer metadata.MD
	reply, err := cliapp.Call(c, operation, func(ctx context.Context, request Q, _ ...grpc.CallOption) (R, error) {
		return rpc(ctx, request, grpc.Trailer(&trailer))
	}, request)
	for _, note := range trailer.Get(limits.StoredSettingsTrailer) { // they may also explain an error
		a.Note("note: " + render.Clean(note))
	}
	return reply, err
}

// warnAboutBackends prints the host's warnings about the checks of a rollout that has started.
func warnAboutBackends(a *cliapp.App, c *cliapp.Conn, r *donav1.StartRolloutRequest) {
	if len(r.Analysis) == 0 {
		return
	}
	reply, _ := c.Status(r.Service) // the next call reports an error
	for _, warning := range reply.GetWarnings() {
		if slices.ContainsFunc(r.Analysis, func(q *donav1.AnalysisQuery) bool { return strings.HasPrefix(warning, "check "+q.Name+" ") }) {
			a.Warnf("%s", render.Clean(warning))
		}
	}
}
