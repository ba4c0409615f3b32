package cli

import (
	"bytes"
	"cmp"
	"context"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/host/pool/poolconfig"
	"github.com/dodona-project/dodona/internal/spec/limits"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// completionTimeout is the default --timeout of a completion, which blocks the user's shell.
const completionTimeout = 2 * time.Second

// shells maps each supported shell to its script generator.
var shells = map[string]func(*cobra.Command, *bytes.Buffer) error{
	"bash": func(root *cobra.Command, w *bytes.Buffer) error { return root.GenBashCompletionV2(w, true) },
	"zsh":  func(root *cobra.Command, w *bytes.Buffer) error { return root.GenZshCompletion(w) },
	"fish": func(root *cobra.Command, w *bytes.Buffer) error { return root.GenFishCompletion(w, true) },
}

func completionCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "completion SHELL",
		Short: "Generate a completion script for bash, zsh or fish",
		Example: `  source <(dona completion bash)
  dona completion zsh > "${fpath[1]}/_dona"
  dona completion fish > ~/.config/fish/completions/dona.fish`,
		Long: `Service, variant, flag, ingress rule and plugin names are fetched from the host selected
on the command line, if it responds within two seconds, or within --timeout if you set it.
Bash requires the bash-completion package.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if err := cliapp.Args("SHELL")(cmd, args); err != nil {
				return err
			}
			if shells[args[0]] == nil {
				return cliapp.Usagef("unsupported SHELL %s (allowed: %s)", limits.Quote(args[0]), strings.Join(slices.Sorted(maps.Keys(shells)), ", "))
			}
			return nil
		},
		RunE: func(cmd *cobra.Command, args []string) error {
			var script bytes.Buffer
			if err := shells[args[0]](cmd.Root(), &script); err != nil {
				return cliapp.Failf("OUTPUT", "cannot generate the script: %v", err)
			}
			return a.PrintResult(map[string]string{"shell": args[0], "script": script.String()}, strings.TrimSuffix(script.String(), "\n"))
		},
	}
}

// completer returns the candidates for one word of a command line, given the arguments before
// it. A nil completer has none.
type completer func(cmd *cobra.Command, args []string) []string

func (c completer) complete(cmd *cobra.Command, args []string, _ string) ([]string, cobra.ShellCompDirective) {
	if c == nil {
		return nil, cobra.ShellCompDirectiveNoFileComp
	}
	return c(cmd, args), cobra.ShellCompDirectiveNoFileComp
}

// completeFiles lets the shell complete file names.
func completeFiles(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveDefault
}

func completeDirectories(*cobra.Command, []string, string) ([]string, cobra.ShellCompDirective) {
	return nil, cobra.ShellCompDirectiveFilterDirs
}

var argumentPattern = regexp.MustCompile(`^\[?([A-Z]+)`)

// argumentNames returns the names of the positional arguments in a command's usage line.
func argumentNames(cmd *cobra.Command) (names []string) {
	for _, word := range strings.Fields(cmd.Use)[1:] {
		m := argumentPattern.FindStringSubmatch(word)
		if m == nil {
			break // flags
		}
		names = append(names, m[1])
	}
	return names
}

// addCompletions sets the completion of every argument and flag from its name. A completion
// that a command has registered for one of its flags takes precedence.
func addCompletions(a *cliapp.App, cmd *cobra.Command) {
	names := argumentNames(cmd)
	cmd.ValidArgsFunction = func(cmd *cobra.Command, args []string, prefix string) ([]string, cobra.ShellCompDirective) {
		if len(args) >= len(names) {
			return nil, cobra.ShellCompDirectiveNoFileComp
		}
		if slices.Contains([]string{"FILE", "YAML", "LIST"}, names[len(args)]) {
			return completeFiles(cmd, args, prefix)
		}
		return argumentCompleter(a, names[len(args)]).complete(cmd, args, prefix)
	}
	flag := func(f *pflag.Flag) {
		complete := flagCompleter(a, cmd.Name(), f.Name).complete
		switch f.Name {
		case "file", "env-file", "analysis-file", "dona-host", "tls-cert", "tls-key", "upstream-ca", "access-log":
			complete = completeFiles
		case "data-dir", "plugin-dir", "cache-dir":
			complete = completeDirectories
		}
		_ = cmd.RegisterFlagCompletionFunc(f.Name, complete) // fails if the command registered its own
	}
	cmd.PersistentFlags().VisitAll(flag)
	cmd.LocalNonPersistentFlags().VisitAll(flag)
	for _, c := range cmd.Commands() {
		addCompletions(a, c)
	}
}

func argumentCompleter(a *cliapp.App, name string) completer {
	switch name {
	case "SHELL":
		return func(*cobra.Command, []string) []string { return slices.Sorted(maps.Keys(shells)) }
	case "SERVICE":
		return serviceNames(a)
	case "VARIANT":
		return variantNames(a)
	case "FLAG":
		return fromStatus(a, func(reply *donav1.StatusReply) (flags []string) {
			for _, f := range reply.GetConfig().GetFlags() {
				flags = append(flags, f.GetFlag())
			}
			return flags
		})
	case "HOST":
		return fromStatus(a, func(reply *donav1.StatusReply) (rules []string) {
			for _, r := range reply.GetIngresses() {
				rules = append(rules, r.GetHost()+r.GetPathPrefix())
			}
			return rules
		})
	case "PLUGIN":
		return pluginNames(a, "", "")
	case "UPSTREAM":
		return upstreamNames(a)
	case "ROUTING":
		return routingNames(a)
	case "REGION":
		return regionNames(a)
	}
	return nil
}

func flagCompleter(a *cliapp.App, command, name string) completer {
	switch {
	case name == "strategy":
		return pluginNames(a, "strategy", "default")
	case name == "probe":
		return pluginNames(a, "probe", "none")
	case name == "service":
		return serviceNames(a)
	case name == "to" && command == "rollback":
		return previousVariants(a)
	case name == "upstream":
		return upstreamNames(a)
	case name == "routing":
		return routingNames(a)
	case name == "caller-region":
		return regionNames(a)
	case name == "state":
		return func(*cobra.Command, []string) []string {
			return []string{"new", "available", "suspect", "unhealthy", "extracted", "expired"}
		}
	case name == "protocol":
		return func(*cobra.Command, []string) []string {
			return []string{"http", "https", "socks5", "socks4", "socks4a"}
		}
	case name == "canary", name == "stable", name == "variant" && command != "demo-service":
		return variantNames(a)
	}
	return nil
}

// queryHost returns the candidates that query gets from the host, or none if the host is
// unavailable or rejects the call.
func queryHost(a *cliapp.App, cmd *cobra.Command, query func(*cliapp.Conn) []string) (words []string) {
	if !cmd.Flags().Changed("timeout") {
		a.Timeout = completionTimeout
	}
	ctx, cancel := context.WithTimeout(cmp.Or(cmd.Context(), context.Background()), a.Timeout)
	defer cancel()
	_ = a.WithHost(ctx, func(c *cliapp.Conn) error {
		words = query(c)
		return nil
	})
	// Drop words with control characters: a tab, for example, starts a description.
	return slices.DeleteFunc(words, func(w string) bool { return limits.Text(w, limits.URLLen) != nil })
}

func fromHost(a *cliapp.App, query func(*cliapp.Conn) []string) completer {
	return func(cmd *cobra.Command, _ []string) []string { return queryHost(a, cmd, query) }
}

func serviceNames(a *cliapp.App) completer {
	return fromHost(a, func(c *cliapp.Conn) []string {
		reply, _ := cliapp.Call(c, "services", c.Control.ListServices, &donav1.ListServicesRequest{})
		return slices.Sorted(slices.Values(reply.GetServices()))
	})
}

// fromStatus completes from the status of the service that the command line names.
func fromStatus(a *cliapp.App, extract func(*donav1.StatusReply) []string) completer {
	return func(cmd *cobra.Command, args []string) []string {
		if len(args) == 0 || !slices.Contains(argumentNames(cmd), "SERVICE") {
			return nil
		}
		return queryHost(a, cmd, func(c *cliapp.Conn) []string {
			reply, _ := c.Status(args[0])
			words := extract(reply)
			slices.Sort(words)
			return slices.Compact(words)
		})
	}
}

func variantNames(a *cliapp.App) completer {
	return fromStatus(a, func(reply *donav1.StatusReply) (names []string) {
		for _, e := range reply.GetConfig().GetEndpoints() {
			names = append(names, e.GetVariant())
		}
		for _, w := range reply.GetConfig().GetWeights() {
			names = append(names, w.GetVariant())
		}
		return append(names, reply.GetConfig().GetQuarantinedVariants()...)
	})
}

// previousVariants completes from the rollout history, because a variant that has stopped is no
// longer in the status.
func previousVariants(a *cliapp.App) completer {
	return func(cmd *cobra.Command, args []string) []string {
		if len(args) == 0 {
			return nil
		}
		return queryHost(a, cmd, func(c *cliapp.Conn) (names []string) {
			reply, _ := cliapp.Call(c, "rollouts", donav1.NewInsightsClient(c.GRPC).ListRollouts, &donav1.ListRolloutsRequest{Service: args[0]})
			for _, r := range reply.GetRollouts() {
				names = append(names, r.GetStatus().GetStableVariant())
			}
			slices.Sort(names)
			return slices.Compact(names)
		})
	}
}

// pluginNames completes the names of the plugins of one kind, plus extra. Without a kind it
// completes every plugin as KIND/NAME.
func pluginNames(a *cliapp.App, kind, extra string) completer {
	return fromHost(a, func(c *cliapp.Conn) (words []string) {
		reply, err := c.Plugins()
		if err != nil {
			return nil
		}
		for _, p := range reply.GetPlugins() {
			switch kind {
			case "":
				words = append(words, p.GetKind()+"/"+p.GetName())
			case p.GetKind():
				words = append(words, p.GetName())
			}
		}
		if extra != "" {
			words = append(words, extra)
		}
		return words
	})
}

func regionNames(a *cliapp.App) completer {
	return fromHost(a, func(c *cliapp.Conn) (names []string) {
		reply, _ := cliapp.Call(c, "regions", donav1.NewRegionsClient(c.GRPC).ListRegions, &donav1.ListRegionsRequest{})
		for _, r := range reply.GetRegions() {
			names = append(names, r.GetName())
		}
		return names
	})
}

func upstreamNames(a *cliapp.App) completer {
	return fromHost(a, func(c *cliapp.Conn) (names []string) {
		reply, _ := cliapp.Call(c, "availability", c.Pool.GetAvailability, &controlplanev1.GetAvailabilityRequest{})
		for _, u := range reply.GetUpstreams() {
			names = append(names, u.GetUpstream())
		}
		return names
	})
}

func routingNames(a *cliapp.App) completer {
	return fromHost(a, func(c *cliapp.Conn) (names []string) {
		reply, _ := cliapp.Call(c, "configuration", c.Pool.GetConfig, &controlplanev1.GetConfigRequest{})
		config, err := poolconfig.ParseStored("published", reply.GetYaml())
		if err != nil {
			return nil
		}
		for _, r := range config.Routings {
			names = append(names, r.Name)
		}
		return names
	})
}
