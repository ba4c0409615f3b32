package cli

import (
	"bytes"
	"fmt"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func (a *app) policyCommand() *cobra.Command {
	return group("policy", "Manage a service's data residency, load balancing and health checks",
		a.policySetCommand(), a.policyGetCommand())
}

type policyFlags struct {
	regions, reporters        []string
	rule                      string
	clear, hold, holdSet      bool
	strategy, strategyConfig  string
	probe, probeConfig        string
	perBatch, perBatchSet     bool
	lastResort, lastResortSet bool
}

func (a *app) policySetCommand() *cobra.Command {
	var f policyFlags
	cmd := &cobra.Command{
		Use:   "set SERVICE",
		Short: "Update a service's policy; omitted settings are unchanged",
		Long: `Update a service's policy. Omitted settings are unchanged.

  dona policy set checkout --region eu-west,eu-central --rule-id gdpr-1
  dona policy set checkout --strategy round-robin
  dona policy set checkout --strategy consistent-hash --strategy-config '{"max_load_percent": 150}'
  dona policy set checkout --probe http --probe-config '{"path": "/healthz"}'
  dona policy set checkout --probe none
  dona policy set checkout --hold-new-variants
  dona policy set checkout --last-resort=false
  dona policy set checkout --reporter edge,shop
  dona policy set checkout --clear-residency`,
		Args: positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			f.holdSet = cmd.Flags().Changed("hold-new-variants")
			f.perBatchSet = cmd.Flags().Changed("audit-per-batch")
			f.lastResortSet = cmd.Flags().Changed("last-resort")
			request, err := f.request(a, args[0])
			if err != nil {
				return err
			}
			return a.withHost(cmd.Context(), func(c *connection) error {
				if request.Residency != nil && !cmd.Flags().Changed("rule-id") { // the host replaces the whole rule
					current, err := c.statusIfExists(args[0])
					if err != nil {
						return err
					}
					request.Residency.RuleId = current.GetPolicy().GetResidency().GetRuleId()
				}
				if _, err := call(c, "policy of "+args[0], c.control.SetServicePolicy, request); err != nil {
					return err
				}
				return a.showPolicy(c, args[0])
			})
		},
	}
	fl := cmd.Flags()
	fl.StringSliceVar(&f.regions, "region", nil, "regions allowed to serve; repeatable; replaces the current list")
	fl.StringVar(&f.rule, "rule-id", "", "name of the residency rule, for the audit log; requires --region; an empty value removes it")
	fl.BoolVar(&f.clear, "clear-residency", false, "allow every region")
	fl.BoolVar(&f.hold, "hold-new-variants", false, "send no traffic to a new variant until a rollout, weight or flag selects it")
	fl.BoolVar(&f.lastResort, "last-resort", true, "use other variants and unhealthy or silent endpoints when a request has no eligible endpoint")
	fl.StringSliceVar(&f.reporters, "reporter", nil, "caller services whose reports count toward rollouts, or '*' for all; repeatable; replaces the current list")
	fl.BoolVar(&f.perBatch, "audit-per-batch", false, "audit each client report separately, with endpoint and caller, instead of one summary per interval")
	fl.StringVar(&f.strategy, "strategy", "", "strategy plugin, or default")
	fl.StringVar(&f.strategyConfig, "strategy-config", "", "plugin configuration: JSON or @FILE")
	fl.StringVar(&f.probe, "probe", "", "probe plugin for the endpoints, or none")
	fl.StringVar(&f.probeConfig, "probe-config", "", "plugin configuration: JSON or @FILE")
	return cmd
}

// checkRegions checks the values of --region.
func checkRegions(regions []string) error {
	for _, region := range regions {
		if err := limits.Name(region); err != nil {
			return usage("--region %v", err)
		}
	}
	return nil
}

func (f *policyFlags) request(a *app, service string) (*donav1.SetServicePolicyRequest, error) {
	request := &donav1.SetServicePolicyRequest{
		Service: service, Strategy: f.strategy, Probe: f.probe, ClearResidency: f.clear,
	}
	if f.perBatchSet {
		request.AuditPerBatch = &f.perBatch
	}
	if request.ClearReporters = slices.Contains(f.reporters, "*"); !request.ClearReporters {
		request.Reporters = f.reporters
	}
	for _, reporter := range request.Reporters {
		if err := limits.Service(reporter); err != nil {
			return nil, usage("--reporter %v", err)
		}
	}
	if f.lastResortSet {
		request.LastResort = &f.lastResort
	}
	if f.holdSet {
		request.HoldNewVariants = &f.hold
	}
	switch {
	case f.clear && len(f.regions) > 0:
		return nil, usage("--clear-residency cannot be combined with --region")
	case len(f.regions)+len(f.reporters) == 0 && !f.clear && !f.holdSet && !f.perBatchSet && !f.lastResortSet && f.rule+f.strategy+f.strategyConfig+f.probe+f.probeConfig == "":
		return nil, usage("nothing to change; see dona policy set --help")
	}
	if f.rule != "" && len(f.regions) == 0 {
		return nil, usage("--rule-id requires --region")
	}
	if err := checkRegions(f.regions); err != nil {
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
		config, err := a.readConfig(c.flag, c.text)
		if err != nil {
			return nil, err
		}
		*c.set = config
	}
	return request, nil
}

// readConfig reads a plugin's configuration: a JSON object, or the file after @.
func (a *app) readConfig(flag, text string) (*structpb.Struct, error) {
	raw, wrong := []byte(text), usage
	if name, ok := strings.CutPrefix(text, "@"); ok {
		var err error
		wrong = configuration
		if raw, err = a.readInput(name); err != nil {
			return nil, configuration("%s: %v", flag, err)
		}
	}
	var config structpb.Struct
	if err := protojson.Unmarshal(bytes.TrimSpace(raw), &config); err != nil {
		return nil, wrong("%s: %s: expected a JSON object", flag, oneLine(err))
	}
	return &config, nil
}

func (a *app) policyGetCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "get SERVICE",
		Short: "Show a service's policy and the plan in use",
		Args:  positional("SERVICE"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return a.withHost(cmd.Context(), func(c *connection) error { return a.showPolicy(c, args[0]) })
		},
	}
}

func (a *app) showPolicy(c *connection, service string) error {
	reply, err := c.status(service)
	if err != nil {
		return err
	}
	policy := reply.GetPolicy()
	if policy == nil {
		policy = &donav1.ServicePolicy{Residency: reply.GetConfig().GetResidency()}
	}
	for _, warning := range reply.GetWarnings() {
		fmt.Fprintln(a.errOut, "dona: warning:", render.Clean(warning))
	}
	return a.answer(policy, func() []string { return a.style().Policy(reply) })
}
