package plugincmd

import (
	"context"
	"net/netip"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/internal/spec/limits"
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
		return cliapp.Usagef("--env and --network require --exec")
	case f.name != "" && cmd.ArgsLenAtDash() == 1:
		return nil
	}
	return cliapp.Args("FILE")(cmd, args)
}

func (f *commandFlags) install(ctx context.Context, a *cliapp.App, dir string, args []string) error {
	var networks []netip.Prefix
	for _, text := range f.networks {
		network, err := netip.ParsePrefix(text)
		if err != nil {
			return cliapp.Usagef("--network must be a CIDR range such as 10.0.0.0/8, got %s", limits.Quote(text))
		}
		networks = append(networks, network)
	}
	for _, name := range f.env {
		if name == "" || strings.Contains(name, "=") {
			return cliapp.Usagef("--env accepts only names; set the values in plugins.KIND.exec.env")
		}
	}
	digest, err := installExec(ctx, dir, f.name, args, f.env, networks)
	if err != nil {
		return err
	}
	return a.PrintResult(map[string]string{"name": f.name, "kind": "command", "digest": digest},
		"command "+f.name+" installed and pinned", "digest  "+digest,
		`As a probe:  dona policy set SERVICE --probe exec --probe-config '{"command":"`+f.name+`"}'`,
		"As a gate:   dona rollout start SERVICE ... --provider "+f.name+"=exec",
		"             or, for every release, add {name: "+f.name+", provider: exec} to rollout.analysis in the service file")
}

func removeCommand(a *cliapp.App) *cobra.Command {
	var dir string
	var command bool
	cmd := &cobra.Command{
		Use:   "remove NAME[@VERSION] [--exec]",
		Short: "Delete a plugin, or one version that is not pinned",
		Long: `Unpin a plugin and delete all its versions. A running host stops it. Unless another
host has it, rollouts that use it hold and its health checks stop.

NAME@VERSION deletes only that version, which must not be pinned. A host can no longer
fall back to it, so first check in dona plugin list that the pinned version runs.` + pluginDirHelp,
		Args: cliapp.Args("NAME"),
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := pluginDir(a, dir)
			if err != nil {
				return err
			}
			if err := removePlugin(cmd.Context(), dir, args[0], command); err != nil {
				return err
			}
			return a.PrintResult(map[string]string{"removed": args[0]}, "removed "+args[0])
		},
	}
	pluginDirFlag(cmd, &dir)
	cmd.Flags().BoolVar(&command, "exec", false, "remove a command instead of a plugin")
	return cmd
}
