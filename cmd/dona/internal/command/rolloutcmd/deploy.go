package rolloutcmd

import (
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/text/units"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func deployCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("deploy", "Start and watch deployments of a service",
		deployStartCommand(a), deployStatusCommand(a), deployWatchCommand(a),
		controlCommand(a, "deploy", "rollback", "Return all traffic to stable or the standby, and quarantine the new one", donav1.ControlRolloutRequest_ACTION_ROLLBACK))
	cmd.Example = "  dona deploy start checkout --release 7 --strategy blue-green --watch"
	cmd.Long = `A deployment shifts traffic to a release from "dona release create". It starts no
instances. The usual way to release is "dona run", which needs no deployment.`
	return cmd
}

var strategies = map[string]donav1.StartDeploymentRequest_Strategy{
	"recreate":   donav1.StartDeploymentRequest_STRATEGY_RECREATE,
	"blue-green": donav1.StartDeploymentRequest_STRATEGY_BLUE_GREEN,
	"canary":     donav1.StartDeploymentRequest_STRATEGY_CANARY,
}

type deployFlags struct {
	release, environment, strategy string
	regions                        []string
	ready                          time.Duration
	rollout                        startFlags
	watch                          bool
}

func deployStartCommand(a *cliapp.App) *cobra.Command {
	var f deployFlags
	cmd := &cobra.Command{
		Use:     "start SERVICE --release NUMBER --strategy STRATEGY",
		Short:   "Deploy a release",
		Example: `  dona deploy start checkout --release 7 --strategy canary --stable v1 --region eu-west --watch`,
		Long: `The deployment waits until the release's variant has an endpoint in each --region and none
of another release, then shifts traffic:

  blue-green  all traffic, once it has as many endpoints as the stable variant,
              which stays on standby
  recreate    the same, but without a standby unless you pass --standby; the
              release may reuse the variant that serves
  canary      in steps, with the stored settings and the flags of "dona rollout start"

Of those flags, blue-green and recreate accept only --min-capacity and --standby. Both succeed
once their first requests have worked; otherwise the traffic returns to the standby.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := f.request(a, args[0], cmd.Flags())
			if err != nil {
				return err
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error { return startDeployment(a, c, args[0], request, &f) })
		},
	}
	fl := cmd.Flags()
	fl.StringVar(&f.release, "release", "", "release number or ID")
	fl.StringVar(&f.strategy, "strategy", "", "recreate, blue-green or canary")
	fl.StringVar(&f.environment, "environment", "", "environment name shown in status and reports")
	fl.StringSliceVar(&f.regions, "region", nil, "region that needs an endpoint before traffic moves; repeatable")
	fl.DurationVar(&f.ready, "ready-timeout", 10*time.Minute, "how long to wait for the endpoints, in whole seconds")
	fl.BoolVarP(&f.watch, "watch", "w", false, "watch the deployment until it finishes")
	f.rollout.add(fl)
	names := slices.Sorted(maps.Keys(strategies))
	_ = cmd.RegisterFlagCompletionFunc("strategy", cobra.FixedCompletions(names, cobra.ShellCompDirectiveNoFileComp)) // the flag exists
	return cmd
}

func (f *deployFlags) request(a *cliapp.App, service string, flags *pflag.FlagSet) (*donav1.StartDeploymentRequest, error) {
	request := &donav1.StartDeploymentRequest{ReleaseId: f.release, Environment: f.environment, Regions: f.regions}
	if !strings.Contains(f.release, "/") { // a release number, not an ID
		if n, err := strconv.ParseUint(f.release, 10, 64); err != nil || n == 0 {
			return nil, cliapp.Usagef("--release must be a release number, got %s; see dona release list %s", limits.Quote(f.release), service)
		}
		request.ReleaseId = service + "/" + f.release
	} else if !strings.HasPrefix(f.release, service+"/") {
		return nil, cliapp.Usagef("--release %s does not belong to service %s", limits.Quote(f.release), service)
	}
	var known bool
	if request.Strategy, known = strategies[units.Keyword(f.strategy)]; !known {
		return nil, cliapp.Usagef("--strategy is %s: must be one of %s", limits.Quote(f.strategy), strings.Join(slices.Sorted(maps.Keys(strategies)), ", "))
	}
	if f.ready < time.Second || f.ready%time.Second != 0 {
		return nil, cliapp.Usagef("--ready-timeout must be a whole number of seconds, at least 1s, got %s", f.ready)
	}
	request.ReadyTimeoutSeconds = uint32(min(f.ready/time.Second, 1<<31))
	if err := cliapp.CheckRegions(f.regions); err != nil {
		return nil, err
	}
	if request.Strategy == donav1.StartDeploymentRequest_STRATEGY_CANARY {
		var err error
		request.Canary, err = f.rollout.plan(a)
		return request, err
	}
	var err error
	flags.Visit(func(flag *pflag.Flag) {
		if f.rollout.has(flag.Name) && flag.Name != "min-capacity" && flag.Name != "standby" {
			err = cliapp.Usagef("--%s requires --strategy canary", flag.Name)
		}
	})
	if err != nil {
		return nil, err
	}
	settings, err := f.rollout.settings.parse(a, &f.rollout.queries)
	if err != nil {
		return nil, err
	}
	request.MinCapacityPercent, request.StandbySeconds = settings.MinCapacityPercent, settings.StandbySeconds
	return request, nil
}

// has reports whether add defines a flag of that name.
func (f *startFlags) has(name string) bool {
	all := pflag.NewFlagSet("", pflag.ContinueOnError)
	new(startFlags).add(all)
	return all.Lookup(name) != nil
}

func startDeployment(a *cliapp.App, c *cliapp.Conn, service string, request *donav1.StartDeploymentRequest, f *deployFlags) error {
	warnAboutChecks(a, request.Canary)
	d, err := callAndNote(a, c, "deployment of "+service, c.Control.StartDeployment, request)
	if err != nil {
		return err
	}
	if !f.watch {
		return a.Print(d, func() []string { return []string{render.DeploymentLine(service, d)} })
	}
	return watchDeployment(a, c, service, d.GetId())
}

func deployStatusCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "status SERVICE",
		Short: "List a service's deployments, newest first",
		Args:  cliapp.Args("SERVICE"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			reply, err := c.Status(args[0])
			if err != nil {
				return err
			}
			only := &donav1.StatusReply{Deployments: reply.GetDeployments()}
			return a.Print(only, func() []string {
				return cliapp.ListOr(reply.GetDeployments(), a.Style().Deployments, args[0]+" has no deployments")
			})
		}),
	}
}

func deployWatchCommand(a *cliapp.App) *cobra.Command {
	var id string
	cmd := &cobra.Command{
		Use:   "watch SERVICE",
		Short: "Watch the latest deployment until it finishes; exit 0 if it SUCCEEDED, 1 otherwise",
		Args:  cliapp.Args("SERVICE"),
		RunE:  a.RunWithHost(func(c *cliapp.Conn, args []string) error { return watchDeployment(a, c, args[0], id) }),
	}
	cmd.Flags().StringVar(&id, "id", "", "ID of the deployment to watch (default the latest)")
	return cmd
}

// watchDeployment watches a deployment until it ends. An empty id selects the latest one.
func watchDeployment(a *cliapp.App, c *cliapp.Conn, service, id string) error {
	var mark string
	var warned render.Warned
	return a.WatchStatus(c, service, func(reply *donav1.StatusReply) (bool, error) {
		if id == "" && len(reply.GetDeployments()) > 0 {
			id = reply.GetDeployments()[0].GetId()
		}
		i := slices.IndexFunc(reply.GetDeployments(), func(d *donav1.Deployment) bool { return d.GetId() == id })
		switch {
		case id == "":
			return true, cliapp.Failf("NOT_FOUND", "%s has no deployment; start one with: dona deploy start %s --release NUMBER --strategy STRATEGY", service, service)
		case i < 0:
			return true, cliapp.Failf("NOT_FOUND", "%s has no deployment %s", service, limits.Quote(id))
		}
		d := reply.GetDeployments()[i]
		if d.GetState() == donav1.Deployment_STATE_RUNNING && !render.Ended(reply.GetRollout().GetState()) {
			warnAboutRollout(a, &warned, reply.GetRollout())
		}
		if err := showDeployment(a, reply, d, &mark); err != nil {
			return true, err
		}
		switch d.GetState() {
		case donav1.Deployment_STATE_SUCCEEDED:
			return true, nil
		case donav1.Deployment_STATE_FAILED, donav1.Deployment_STATE_ROLLED_BACK:
			return true, cliapp.Failf("ENDED", "%s: the deployment of %s ended %s: %s", service, d.GetReleaseId(), render.DeploymentState(d.GetState()), d.GetReason())
		}
		return false, nil
	})
}

// showDeployment prints one status of a watched deployment. mark identifies the last line
// printed, so that it is not repeated.
func showDeployment(a *cliapp.App, reply *donav1.StatusReply, d *donav1.Deployment, mark *string) error {
	service := reply.GetConfig().GetService()
	view := render.RolloutOf(reply)
	shifting := d.GetState() == donav1.Deployment_STATE_RUNNING && view.Status != nil
	switch {
	case a.JSON:
		return a.PrintProto(d)
	case a.Screen.Live():
		block := []string{render.DeploymentLine(service, d)}
		if shifting {
			block = append(append(block, ""), a.Style().Block(view)...)
		}
		return a.Draw(block)
	}
	line, m := render.DeploymentLine(service, d), render.DeploymentMark(d)
	if shifting {
		line, m = line+"; "+render.Brief(view), m+render.Mark(view)
	}
	if m == *mark {
		return nil
	}
	*mark = m
	return a.PrintLines(time.Now().Format(time.TimeOnly) + " " + line)
}
