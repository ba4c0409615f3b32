// Package poolcmd implements dona pool, which operates the egress plane. Package cli adds it
// to the command tree.
package poolcmd

import (
	"errors"
	"fmt"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/internal/spec/limits"
	"github.com/dodona-project/dodona/internal/spec/strict"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// Command returns dona pool.
func Command(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("pool", "Serve a proxy list as one rotating proxy, and manage proxy pools",
		cliapp.Group("config", "Validate, publish and show the egress configuration",
			configCheckCommand(a), configPublishCommand(a), configGetCommand(a)),
		serveCommand(a), checkCommand(a), proxiesCommand(a), workersCommand(a), availabilityCommand(a),
		trafficCommand(a), membersCommand(a), forgetCommand(a), drainCommand(a), importCommand(a), extractCommand(a),
		cliapp.Group("upstream", "Enable or disable an upstream", upstreamCommand(a, "enable", true), upstreamCommand(a, "disable", false)),
		cliapp.Group("routing", "Manage routing rules", routingSetCommand(a)))
	cmd.AddCommand(updateCommands(a)...)
	cmd.Example = `  dona pool serve proxies.txt --check-url https://example.com/ &
  curl -x 127.0.0.1:3128 https://example.com/`
	return cmd
}

func configCheckCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "check YAML",
		Short:   "Validate a configuration file offline",
		Example: "  dona pool config check pool.yaml",
		Long: `YAML is a file, or "-" for stdin. All problems are reported with file, line and column. To
also validate strategy and probe plugins and their settings, which requires a host, run
"dona pool config publish --dry-run".`,
		Args: cliapp.Args("YAML"),
		RunE: func(_ *cobra.Command, args []string) error {
			_, c, err := readPoolConfig(a, args[0])
			if err != nil {
				return err
			}
			warnings := c.Warnings()
			return a.PrintResult(checkResult{Ok: true, Warnings: warnings},
				append(warningLines(a, warnings), fmt.Sprintf("%s is valid: %d upstreams, %d routings", render.Clean(documentName(args[0])), len(c.Upstreams), len(c.Routings)))...)
		},
	}
}

// checkResult is the JSON output of dona pool config check.
type checkResult struct {
	Ok       bool            `json:"ok"`
	Problems []configProblem `json:"problems,omitempty"`
	Warnings []string        `json:"warnings,omitempty"`
}

type configProblem struct {
	Where   string `json:"where"`
	Key     string `json:"key,omitempty"`
	Problem string `json:"problem"`
}

// documentName returns the name of a file in messages.
func documentName(file string) string {
	if file == "-" {
		return "stdin"
	}
	return file
}

// readPoolConfig reads and validates a configuration, and prints its problems.
func readPoolConfig(a *cliapp.App, name string) (text string, c *poolconfig.Config, err error) {
	raw, err := a.ReadUnchecked(name, cliapp.MaxInput)
	if err != nil {
		return "", nil, cliapp.Configf("%v", err)
	}
	name = documentName(name)
	c, err = poolconfig.Parse(name, string(raw))
	if err == nil {
		return string(raw), c, nil
	}
	var invalid *strict.Error
	if !errors.As(err, &invalid) {
		return "", nil, cliapp.Configf("%v", err)
	}
	n := len(invalid.Problems)
	summary := fmt.Sprintf("%s has %d problems", name, n)
	if n == 1 {
		summary = name + " has a problem"
	}
	if a.JSON {
		result := checkResult{}
		for _, p := range invalid.Problems[:min(n, strict.MaxProblems)] {
			result.Problems = append(result.Problems, configProblem{p.Where, p.Key, p.Text})
		}
		if err := a.PrintJSON(result); err != nil {
			return "", nil, err
		}
		return "", nil, &cliapp.Error{Exit: cliapp.ExitConfig, Kind: cliapp.KindReported, Message: summary}
	}
	for _, line := range strings.Split(invalid.Error(), "\n") {
		if err := a.PrintLines(render.Clean(line)); err != nil {
			return "", nil, err
		}
	}
	return "", nil, cliapp.Configf("%s", summary)
}

func warningLines(a *cliapp.App, warnings []string) (lines []string) {
	for _, w := range warnings {
		lines = append(lines, a.Style().Warn("warning")+" "+render.Clean(w))
	}
	return lines
}

func configPublishCommand(a *cliapp.App) *cobra.Command {
	request := &controlplanev1.PublishConfigRequest{}
	cmd := &cobra.Command{
		Use:   "publish YAML",
		Short: "Apply a configuration to all workers without a restart",
		Example: `  dona pool config get > pool.yaml
  dona pool config publish pool.yaml --expected-revision 7`,
		Long: `YAML is a file, or "-" for stdin. The file is validated locally, as by "dona pool config
check", and then by the host and its plugins. With --dry-run, nothing is published.`,
		Args: cliapp.Args("YAML"),
		RunE: func(cmd *cobra.Command, args []string) error {
			text, _, err := readPoolConfig(a, args[0])
			if err != nil {
				return err
			}
			request.Yaml = text
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				return cliapp.CallAndPrint(c, "configuration", c.Pool.PublishConfig, request, func(reply *controlplanev1.PublishConfigResponse) []string {
					summary := fmt.Sprintf("published revision %d", reply.GetRevision())
					if request.DryRun {
						summary = fmt.Sprintf("configuration is valid (dry run); the current revision is still %d", reply.GetRevision())
					}
					return append(warningLines(a, reply.GetWarnings()), summary)
				})
			})
		},
	}
	fl := cmd.Flags()
	fl.Uint64Var(&request.ExpectedRevision, "expected-revision", 0, "publish only if this is the current revision")
	fl.BoolVar(&request.DryRun, "dry-run", false, "validate on the host without publishing")
	return cmd
}

func configGetCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "get",
		Short: "Show the published configuration",
		Long: `Print the published YAML to stdout and its revision to stderr. Later overrides made with
"dona pool upstream" and "dona pool routing" are not included.`,
		Args: cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			reply, err := cliapp.Call(c, "configuration", c.Pool.GetConfig, &controlplanev1.GetConfigRequest{})
			if err != nil {
				return err
			}
			if a.JSON {
				return a.PrintProto(reply)
			}
			if reply.GetYaml() == "" {
				return cliapp.Failf("NOT_FOUND", "no configuration is published: see dona pool config publish --help")
			}
			fmt.Fprintf(a.Stderr, "revision %d\n", reply.GetRevision())
			var lines []string
			for _, line := range strings.Split(strings.TrimRight(reply.GetYaml(), "\n"), "\n") {
				lines = append(lines, printable(line))
			}
			return a.PrintLines(lines...)
		}),
	}
}

// printable escapes a line only if it could control a terminal, so that the output can be
// saved and published again.
func printable(line string) string {
	body := strings.TrimSuffix(line, "\r")
	if render.Clean(strings.ReplaceAll(body, "\t", " ")) == strings.ReplaceAll(body, "\t", " ") {
		return line
	}
	return render.Clean(line)
}

func upstreamCommand(a *cliapp.App, verb string, enabled bool) *cobra.Command {
	short := "Resume sending requests to an upstream"
	if !enabled {
		short = "Stop sending requests to an upstream; its proxies stay assigned"
	}
	return &cobra.Command{
		Use:   verb + " UPSTREAM",
		Short: short,
		Args:  cliapp.Args("UPSTREAM"),
		RunE: a.RunWithHost(func(c *cliapp.Conn, args []string) error {
			request := &controlplanev1.SetUpstreamEnabledRequest{Upstream: args[0], Enabled: enabled}
			return cliapp.CallAndPrint(c, "upstream "+args[0], c.Pool.SetUpstreamEnabled, request, func(reply *controlplanev1.PoolRevision) []string {
				return []string{fmt.Sprintf("upstream %s is %sd: revision %d", args[0], verb, reply.GetRevision())}
			})
		}),
	}
}

func routingSetCommand(a *cliapp.App) *cobra.Command {
	request := &controlplanev1.SetRoutingRequest{}
	var upstreams []string
	var config string
	cmd := &cobra.Command{
		Use:   "set ROUTING",
		Short: "Enable or disable a routing, or change its upstreams or strategy",
		Example: `  dona pool routing set shop --enabled=false
  dona pool routing set shop --upstream acme=3 --upstream fixed=1,2
  dona pool routing set shop --enabled --strategy consistent-hash --strategy-config '{"source": "client_id"}'`,
		Long: `Omitted options keep their values. The override lasts until you set it again, even if you
publish a new configuration that contains this routing.

Each --upstream is NAME[=WEIGHT[,PRIORITY]]. The upstreams you specify replace the
existing list.`,
		Args: cliapp.Args("ROUTING"),
		RunE: func(cmd *cobra.Command, args []string) (err error) {
			request.Routing, request.KeepEnabled = args[0], !cmd.Flags().Changed("enabled")
			if request.KeepEnabled && len(upstreams) == 0 && request.Strategy == "" && config == "" {
				return cliapp.Usagef("nothing to change; specify --enabled, --enabled=false, --upstream or --strategy")
			}
			if request.Upstreams, err = parseUpstreamRefs(upstreams); err != nil {
				return err
			}
			if config != "" {
				if request.Strategy == "" {
					return cliapp.Usagef("--strategy-config requires --strategy")
				}
				if request.StrategyConfig, err = a.ReadPluginConfig("--strategy-config", config); err != nil {
					return err
				}
			}
			return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
				return cliapp.CallAndPrint(c, "routing "+args[0], c.Pool.SetRouting, request, func(reply *controlplanev1.PoolRevision) []string {
					return []string{fmt.Sprintf("updated routing %s: revision %d", args[0], reply.GetRevision())}
				})
			})
		},
	}
	fl := cmd.Flags()
	fl.BoolVar(&request.Enabled, "enabled", false, "enable the routing")
	fl.StringArrayVar(&upstreams, "upstream", nil, "upstream to use, as NAME[=WEIGHT[,PRIORITY]]; may be repeated")
	fl.StringVar(&request.Strategy, "strategy", "", "strategy plugin")
	fl.StringVar(&config, "strategy-config", "", "strategy configuration, as JSON or @FILE")
	return cmd
}

// parseUpstreamRefs parses NAME[=WEIGHT[,PRIORITY]] values.
func parseUpstreamRefs(texts []string) (refs []*controlplanev1.UpstreamRef, err error) {
	for _, text := range texts {
		name, numbers, weighted := strings.Cut(text, "=")
		ref := &controlplanev1.UpstreamRef{Name: name, Weight: 1}
		invalid := cliapp.Usagef("invalid --upstream %s: expected NAME[=WEIGHT[,PRIORITY]] with weight 0 to %d and priority 0 to %d", limits.Quote(text), poolconfig.MaxWeight, poolconfig.MaxPriority)
		if limits.Name(name) != nil {
			return nil, invalid
		}
		weight, priority, both := strings.Cut(numbers, ",")
		if weighted && !parseUpTo(weight, poolconfig.MaxWeight, &ref.Weight) || both && !parseUpTo(priority, poolconfig.MaxPriority, &ref.Priority) {
			return nil, invalid
		}
		refs = append(refs, ref)
	}
	return refs, nil
}
