package cli

import (
	"context"
	"net/netip"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/host/limits"
)

// commandFlags make "plugin install" install a command for the exec built-ins.
type commandFlags struct {
	name          string
	env, networks []string
}

func (f *commandFlags) add(cmd *cobra.Command) {
	cmd.Flags().StringVar(&f.name, "exec", "", "install and pin FILE as the command `NAME` for the exec probe and provider")
	cmd.Flags().StringSliceVar(&f.env, "env", nil, "with --exec: variables of the exec plugin's env setting that the command receives")
	cmd.Flags().StringSliceVar(&f.networks, "network", nil, "with --exec: the only CIDR ranges that the command may probe")
}

func (f *commandFlags) args(cmd *cobra.Command, args []string) error {
	switch {
	case f.name == "" && len(f.env)+len(f.networks) > 0:
		return usage("--env and --network require --exec")
	case f.name != "" && cmd.ArgsLenAtDash() == 1:
		return nil
	}
	return positional("FILE")(cmd, args)
}

func (f *commandFlags) install(ctx context.Context, a *app, dir string, args []string) error {
	var networks []netip.Prefix
	for _, text := range f.networks {
		network, err := netip.ParsePrefix(text)
		if err != nil {
			return usage("--network must be a CIDR range such as 10.0.0.0/8, got %s", limits.Quote(text))
		}
		networks = append(networks, network)
	}
	for _, name := range f.env {
		if name == "" || strings.Contains(name, "=") {
			return usage("--env accepts only names; set the values in plugins.KIND.exec.env")
		}
	}
	digest, err := installCommand(ctx, dir, f.name, args, f.env, networks)
	if err != nil {
		return err
	}
	if a.json {
		return a.object(map[string]string{"name": f.name, "kind": "command", "digest": digest})
	}
	return a.lines("command "+f.name+" installed and pinned", "digest  "+digest,
		`As a probe:  dona policy set SERVICE --probe exec --probe-config '{"command":"`+f.name+`"}'`,
		"As a gate:   dona rollout start SERVICE ... --provider "+f.name+"=exec")
}

func (a *app) pluginRemoveCommand() *cobra.Command {
	var dir string
	var command bool
	cmd := &cobra.Command{
		Use:   "remove NAME [--exec]",
		Short: "Unpin a plugin and delete all its versions",
		Long: `Unpin a plugin and delete all its versions. A running host stops it. Unless another
host has it, rollouts that use it hold and its health checks stop.` + aboutPluginDir,
		Args: positional("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := a.pluginDir(dir)
			if err != nil {
				return err
			}
			if err := removePlugin(cmd.Context(), dir, args[0], command); err != nil {
				return err
			}
			if a.json {
				return a.object(map[string]string{"removed": args[0]})
			}
			return a.lines("removed " + args[0])
		},
	}
	a.pluginDirFlag(cmd, &dir)
	cmd.Flags().BoolVar(&command, "exec", false, "remove a command instead of a plugin")
	return cmd
}
