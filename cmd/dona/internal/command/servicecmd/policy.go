package servicecmd

import (
	"slices"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func policyCommand(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("policy", "Manage a service's data residency, load balancing and health checks",
		policySetCommand(a), policyGetCommand(a))
	cmd.Example = `  dona policy set checkout --probe http --probe-config '{"path": "/healthz"}'`
	return cmd
}

type policyFlags struct {
	regions, reporters       []string
	rule                     string
	strategy, strategyConfig string
	probe, probeConfig       string
	clear, hold              bool
	perBatch, lastResort     bool
	crossBoundary, plaintext bool
	primary, primaryFor      string
	primaryByProbe, force    bool
	upstreamTimeout          time.Duration
	openPaths                []string
	clearOpenPaths           bool
}

func policySetCommand(a *cliapp.App) *cobra.Command {
	var f policyFlags
	cmd := &cobra.Command{
		Use:   "set SERVICE",
		Short: "Update a service's policy; omitted settings are unchanged",
		Example: `  dona policy set checkout --region eu-west,eu-central --rule-id gdpr-1
  dona policy set checkout --strategy round-robin
  dona policy set checkout --strategy consistent-hash --strategy-config '{"max_load_percent": 150}'
  dona policy set checkout --probe http --probe-config '{"path": "/healthz"}'
  dona policy set checkout --probe none
  dona policy set checkout --last-resort=false
  dona policy set checkout --upstream-timeout 60s
  dona policy set checkout --reporter edge,shop
  dona policy set checkout --clear-residency
  dona policy set checkout --plaintext=false
  dona policy set checkout --open-path /livez --open-path /metrics
  dona policy set db --primary db-2
  dona policy set db --probe pg-primary --primary-by-probe
  dona policy set rates --cross-boundary`,
		Long: `Changing the strategy or the probe clears its configuration. If the change would cut off
connected callers, the command names them, changes nothing and exits 4.

--cross-boundary=false waits up to 3 s for the service's callers to confirm the change, and
names those whose calls may still leave a boundary.

--plaintext=false is rejected while an endpoint that has traffic lacks mTLS.

--primary does not promote a replica: do that in the database first. It waits up to 10 s until the
former primary refuses sessions or, if that cannot confirm, every caller has moved. Otherwise the
switch still applies, and the command names the callers and exits 5.`,
		Args: cliapp.Args("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			request, err := f.request(a, args[0], cmd.Flags())
			if err != nil {
				return err
			}
			request.Force = f.force
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				keepsRuleID := request.Residency != nil && !cmd.Flags().Changed("rule-id") // the host replaces the whole rule
				forbidsPlaintext := request.Plaintext != nil && !request.GetPlaintext()
				var before *donav1.StatusReply
				if keepsRuleID || forbidsPlaintext {
					if before, err = c.StatusIfExists(args[0]); err != nil {
						return err
					}
				}
				if keepsRuleID {
					request.Residency.RuleId = before.GetPolicy().GetResidency().GetRuleId()
				}
				if _, err := cliapp.Call(c, "policy of "+args[0], c.Control.SetServicePolicy, request); err != nil {
					return err
				}
				if forbidsPlaintext {
					warnPlaintextCallers(a, args[0], before.GetConnections().GetPlaintextCallers())
				}
				if request.Primary == "" {
					return showPolicy(a, c, request)
				}
				last, err := awaitSwitch(c, args[0])
				if err != nil {
					return err
				}
				if err := reportSwitch(a, last); err != nil {
					return err
				}
				return showPolicy(a, c, request)
			})
		},
	}
	fl := cmd.Flags()
	fl.StringSliceVar(&f.regions, "region", nil, "regions allowed to serve; repeatable; replaces the current list")
	fl.StringVar(&f.rule, "rule-id", "", "name of the residency rule, for the audit log; requires --region; an empty value removes it")
	fl.BoolVar(&f.clear, "clear-residency", false, "allow every region")
	fl.BoolVar(&f.crossBoundary, "cross-boundary", false, "let callers inside a boundary use this service's endpoints outside it; audited, and requires the admin role")
	fl.BoolVar(&f.plaintext, "plaintext", false, "let the mTLS ports accept callers without mTLS, whom no sharing rule restricts; --plaintext=false also keeps all traffic from endpoints without it; audited, and requires the admin role")
	fl.StringSliceVar(&f.openPaths, "open-path", nil, "exact path that anyone may read from the ports of --mtls, for probes and metrics; repeatable; replaces the current list; audited, and requires the admin role while those ports refuse plaintext")
	fl.BoolVar(&f.clearOpenPaths, "clear-open-paths", false, "require an identity for the open paths again")
	fl.StringVar(&f.primary, "primary", "", "ID of the endpoint of a TCP service that gets the connections, from the callers in its boundary; audited")
	fl.StringVar(&f.primaryFor, "primary-for", "", "with --primary: switch only the callers in this region's boundary or, if it has none, those outside every boundary, which may then use an endpoint inside one")
	fl.BoolVar(&f.primaryByProbe, "primary-by-probe", false, "follow the database's own failover: each boundary's primary is the one endpoint that passes the service's probe; audited, and requires the admin role")
	fl.BoolVar(&f.hold, "hold-new-variants", true, "send no traffic to a new variant until a rollout, weight or flag selects it; if false, all variants share the traffic while there are no weights")
	fl.BoolVar(&f.lastResort, "last-resort", true, "use other variants and unhealthy or silent endpoints when a request has no eligible endpoint")
	fl.StringSliceVar(&f.reporters, "reporter", nil, "caller services whose reports count toward rollouts, or '*' for all; repeatable; replaces the current list")
	fl.BoolVar(&f.perBatch, "audit-per-batch", false, "audit each client report separately, with endpoint and caller, instead of one summary per interval")
	fl.DurationVar(&f.upstreamTimeout, "upstream-timeout", 0, "how long dona proxy waits for an endpoint before responding 504, at most 24h; 0 = the proxy's default")
	fl.StringVar(&f.strategy, "strategy", "", "strategy plugin, or default; for a TCP service, it spreads connections over equal endpoints, and requires the admin role")
	fl.StringVar(&f.strategyConfig, "strategy-config", "", "plugin configuration: JSON or @FILE")
	fl.StringVar(&f.probe, "probe", "", "probe plugin for the endpoints, or none")
	fl.StringVar(&f.probeConfig, "probe-config", "", "plugin configuration: JSON or @FILE")
	forceFlag(cmd, &f.force)
	return cmd
}

func (f *policyFlags) request(a *cliapp.App, service string, flags *pflag.FlagSet) (*donav1.SetServicePolicyRequest, error) {
	ifSet := func(name string, value *bool) *bool {
		if !flags.Changed(name) {
			return nil
		}
		return value
	}
	request := &donav1.SetServicePolicyRequest{
		Service: service, Strategy: f.strategy, Probe: f.probe, ClearResidency: f.clear,
		AuditPerBatch: ifSet("audit-per-batch", &f.perBatch), LastResort: ifSet("last-resort", &f.lastResort), HoldNewVariants: ifSet("hold-new-variants", &f.hold),
		CrossBoundary: ifSet("cross-boundary", &f.crossBoundary), Plaintext: ifSet("plaintext", &f.plaintext),
		Primary: f.primary, PrimaryFor: f.primaryFor, PrimaryByProbe: ifSet("primary-by-probe", &f.primaryByProbe),
		OpenPaths: f.openPaths, ClearOpenPaths: f.clearOpenPaths,
	}
	if d := f.upstreamTimeout; d < 0 || d > limits.MaxUpstreamTimeout || d%time.Millisecond != 0 {
		return nil, cliapp.Usagef("--upstream-timeout must be between 0 and %s, in whole milliseconds, got %s", limits.MaxUpstreamTimeout, d)
	} else if flags.Changed("upstream-timeout") {
		request.UpstreamTimeoutMs = new(uint32(d.Milliseconds()))
	}
	if request.ClearReporters = slices.Contains(f.reporters, "*"); !request.ClearReporters {
		request.Reporters = f.reporters
	}
	for _, reporter := range request.Reporters {
		if err := limits.Service(reporter); err != nil {
			return nil, cliapp.Usagef("--reporter %v", err)
		}
	}
	for _, path := range f.openPaths {
		if err := limits.OpenPath(path); err != nil {
			return nil, cliapp.Usagef("--open-path %v", err)
		}
	}
	onlyService := proto.Equal(request, &donav1.SetServicePolicyRequest{Service: service})
	switch {
	case f.clear && len(f.regions) > 0:
		return nil, cliapp.Usagef("--clear-residency cannot be combined with --region")
	case f.clearOpenPaths && len(f.openPaths) > 0:
		return nil, cliapp.Usagef("--clear-open-paths cannot be combined with --open-path")
	case f.primaryFor != "" && f.primary == "":
		return nil, cliapp.Usagef("--primary-for requires --primary")
	case onlyService && len(f.regions) == 0 && f.rule+f.strategyConfig+f.probeConfig == "":
		return nil, cliapp.Usagef("nothing to change; see dona policy set --help")
	}
	if f.rule != "" && len(f.regions) == 0 {
		return nil, cliapp.Usagef("--rule-id requires --region")
	}
	if err := cliapp.CheckRegions(f.regions); err != nil {
		return nil, err
	}
	if len(f.regions) > 0 {
		request.Residency = &donav1.ResidencyPolicy{AllowedRegions: f.regions, RuleId: f.rule}
	}
	for _, c := range []struct {
		flag, text string
		set        **structpb.Struct
	}{
		{"--strategy-config", f.strategyConfig, &request.StrategyConfig},
		{"--probe-config", f.probeConfig, &request.ProbeConfig},
	} {
		if c.text == "" {
			continue
		}
		config, err := a.ReadPluginConfig(c.flag, c.text)
		if err != nil {
			return nil, err
		}
		*c.set = config
	}
	return request, nil
}

func policyGetCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "get SERVICE",
		Short: "Show a service's policy and the plan in use",
		Args:  cliapp.Args("SERVICE"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			return showPolicy(a, c, &donav1.SetServicePolicyRequest{Service: args[0]})
		}),
	}
}

// showPolicy prints a service's policy after a request, which may change nothing.
func showPolicy(a *cliapp.App, c *cliapp.Conn, applied *donav1.SetServicePolicyRequest) error {
	reply, err := c.Status(applied.GetService())
	if err != nil {
		return err
	}
	if applied.GetStrategy() != "" || applied.GetStrategyConfig() != nil {
		reply = awaitNextPlan(c, reply)
	}
	for _, warning := range reply.GetWarnings() {
		a.Warnf("%s", warning)
	}
	text := func() []string { return a.Style().Policy(reply) }
	if removesException := applied.CrossBoundary != nil && !applied.GetCrossBoundary(); removesException {
		return c.PrintRuleChange(applied.GetService(), reply.GetPolicy(), text)
	}
	return a.Print(reply.GetPolicy(), text)
}

// awaitNextPlan returns the status once its plan has changed, so that the output and its warnings
// describe the new strategy. The plan may also stay the same, so it waits for about a second at most.
func awaitNextPlan(c *cliapp.Conn, status *donav1.StatusReply) *donav1.StatusReply {
	const interval, patience = 100 * time.Millisecond, time.Second
	plan := status.GetConfig().GetPlan()
	if plan == nil || len(status.GetConfig().GetEndpoints()) == 0 {
		return status
	}
	for deadline := time.Now().Add(patience); time.Now().Before(deadline); {
		time.Sleep(interval)
		next, err := c.Status(status.GetConfig().GetService())
		if err != nil { // the policy is set in any case
			break
		}
		if next.GetConfig().GetPlan().GetGeneration() != plan.GetGeneration() {
			return next
		}
	}
	return status
}

// warnPlaintextCallers names the latest of the callers that a service has just started to reject.
func warnPlaintextCallers(a *cliapp.App, service string, callers []*donav1.PlaintextCaller) {
	if len(callers) == 0 {
		return
	}
	latest := callers[0]
	a.Warnf("%s now rejects plaintext from %s, last seen at %s (addresses in the last day: %d); to undo this, run dona policy set %[1]s --plaintext=true",
		service, render.Clean(latest.GetAddress()), time.UnixMilli(latest.GetLastSeenUnixMs()).UTC().Format("2006-01-02 15:04 UTC"), len(callers))
}
