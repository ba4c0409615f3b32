package plugincmd

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/plugins/lock"
)

// pluginDirHelp ends the help of the commands that manage a plugin directory.
const pluginDirHelp = `

Set --plugin-dir or DONA_PLUGIN_DIR to the host's plugins.dir. No host is required;
a running host picks up changes to its directory automatically.`

// Results of the install, lock and verify commands, and their JSON output.
type (
	installedPlugin struct {
		Name     string `json:"name"`
		Version  string `json:"version"`
		Kind     string `json:"kind"`
		Platform string `json:"platform"`
		Path     string `json:"path"`
		Digest   string `json:"digest"`
		There    bool   `json:"already_there"`
	}
	lockedPlugin struct {
		Name      string            `json:"name"`
		Version   string            `json:"version"`
		Kind      string            `json:"kind"`
		Platforms map[string]string `json:"platforms"`
		Change    string            `json:"change"` // new, version, digest, platforms or none
		Before    string            `json:"version_before,omitempty"`
	}
	checkedPlugin struct {
		Name     string `json:"name"`
		Version  string `json:"version"`
		Kind     string `json:"kind"`
		Platform string `json:"platform"`
		Expected string `json:"expected"`
		Actual   string `json:"actual,omitempty"`
		Problem  string `json:"problem,omitempty"`
	}
)

// pinRequest names a plugin version to pin. An empty version is the newest.
type pinRequest struct{ name, version, kind string }

func pluginDirFlag(cmd *cobra.Command, dir *string) {
	cmd.Flags().StringVar(dir, "plugin-dir", "", "the plugin directory (default $DONA_PLUGIN_DIR)")
}

// pluginDir returns --plugin-dir or DONA_PLUGIN_DIR.
func pluginDir(a *cliapp.App, flag string) (string, error) {
	if dir := cmp.Or(flag, a.Getenv("DONA_PLUGIN_DIR")); dir != "" {
		return dir, nil
	}
	return "", cliapp.Usagef("no plugin directory specified; set --plugin-dir or DONA_PLUGIN_DIR")
}

func installCommand(a *cliapp.App) *cobra.Command {
	var dir, as string
	var replace, pin bool
	var command commandFlags
	cmd := &cobra.Command{
		Use:   "install FILE [--lock] [--as NAME@VERSION] [--replace] [--exec NAME [-- ARG...]]",
		Short: "Install a plugin into the plugin directory",
		Example: `  dona plugin install --plugin-dir plugins bin/my-check
  dona plugin install --plugin-dir plugins --exec web \
    /usr/lib/nagios/plugins/check_http -- -I {{host}} -p {{port}}`,
		Long: `The plugin is installed under its name, version and platform. Other versions are kept.
FILE is a program, a script, or a directory containing a script of the same name and its
dependencies. A copy is run with --describe to read its name, version and kind. A program
for another platform cannot be run here, so it requires --as.

The host runs the plugin only after you pin it: dona plugin lock NAME. With --lock, one
command does both, and a FILE that you copied into the plugin directory is moved to its
place. Run by root, it then acts as the directory's owner, who must be able to read FILE.

With --exec, FILE is an ordinary script or program, such as a Nagios check. It is
installed and pinned with its arguments, replacing any command of that name.` + pluginDirHelp,
		Args: command.args,
		RunE: func(cmd *cobra.Command, args []string) error {
			dir, err := pluginDir(a, dir)
			if err != nil {
				return err
			}
			if command.name != "" {
				return command.install(cmd.Context(), a, dir, args)
			}
			var p installedPlugin
			if pin {
				p, err = installAndPin(cmd.Context(), dir, args[0], replace)
			} else {
				p, err = installPlugin(cmd.Context(), dir, args[0], as, replace)
			}
			if err != nil {
				return err
			}
			done := "installed"
			if p.There {
				done = "already installed"
			}
			next := "To enable it, run: dona plugin lock " + p.Name
			if pin {
				next = "It is pinned; a running host picks it up within seconds."
			}
			return a.PrintResult(p,
				render.Clean(fmt.Sprintf("%s %s %s for %s", strings.TrimPrefix(p.Kind+"/"+p.Name, "/"), p.Version, done, p.Platform)),
				"file    "+render.Clean(p.Path), "digest  "+p.Digest,
				next)
		},
	}
	pluginDirFlag(cmd, &dir)
	command.add(cmd)
	cmd.Flags().StringVar(&as, "as", "", "`NAME@VERSION` of the plugin; required if it is built for another platform")
	cmd.MarkFlagsMutuallyExclusive("as", "exec")
	cmd.Flags().BoolVar(&pin, "lock", false, "also pin the installed version")
	cmd.MarkFlagsMutuallyExclusive("lock", "as")
	cmd.MarkFlagsMutuallyExclusive("lock", "exec")
	cmd.Flags().BoolVar(&replace, "replace", false, "overwrite an installed version whose contents differ")
	return cmd
}

func lockCommand(a *cliapp.App) *cobra.Command {
	var dir, kind string
	cmd := &cobra.Command{
		Use:   "lock [NAME[@VERSION]...] [--kind KIND]",
		Short: "Pin the plugins that may run in plugins.lock",
		Example: `  dona plugin lock --plugin-dir plugins my-check
  dona plugin lock --plugin-dir plugins my-check@0.1.0`,
		Long: `Record the version, kind and per-platform digests of installed plugins in
plugins.lock. Only pinned plugins run. NAME pins the newest version; use NAME@VERSION
to roll back. Without NAME, the newest version of every installed plugin is pinned,
and the command fails if the file of an already pinned version has changed.

The file for this platform is run with --describe to detect its kind. Use --kind for
a plugin that is installed only for other platforms.` + pluginDirHelp,
		Args: cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			if kind != "" && !slices.Contains(lock.Kinds, kind) {
				return cliapp.Usagef("--kind is %q: must be one of %s", kind, strings.Join(lock.Kinds, ", "))
			}
			if kind != "" && len(args) != 1 {
				return cliapp.Usagef("--kind requires exactly one plugin, got %d", len(args))
			}
			var requests []pinRequest
			for _, arg := range args {
				name, version, both := strings.Cut(arg, "@")
				if _, ok := lock.ParseVersion(version); !lock.ValidName(name) || both && !ok {
					return cliapp.Usagef("invalid plugin %.80q: expected NAME or NAME@VERSION, such as my-check@0.1.0", arg)
				}
				if slices.ContainsFunc(requests, func(r pinRequest) bool { return r.name == name }) {
					return cliapp.Usagef("%s is specified twice: only one version of a plugin can be pinned", name)
				}
				requests = append(requests, pinRequest{name, version, kind})
			}
			dir, err := pluginDir(a, dir)
			if err != nil {
				return err
			}
			path, done, err := lockPlugins(cmd.Context(), dir, requests)
			if err != nil {
				return err
			}
			lines := cliapp.ListOr(done, lockedLines, "no plugins found in "+render.Clean(dir)+"; add one with dona plugin install FILE")
			return a.PrintResult(map[string]any{"lock": path, "plugins": done}, append(lines, "wrote "+render.Clean(path))...)
		},
	}
	pluginDirFlag(cmd, &dir)
	cmd.Flags().StringVar(&kind, "kind", "", "plugin kind, if it cannot be detected: "+strings.Join(lock.Kinds, ", "))
	return cmd
}

func lockedLines(done []lockedPlugin) (lines []string) {
	for _, p := range done {
		what := map[string]string{
			"new": "pinned", "version": "pinned, replacing " + p.Before, "digest": "pinned with a new digest",
			"platforms": "pinned with updated platforms", "none": "already pinned",
		}[p.Change]
		lines = append(lines, render.Clean(fmt.Sprintf("%s/%s %s: %s", p.Kind, p.Name, p.Version, what)))
		for _, platform := range slices.Sorted(maps.Keys(p.Platforms)) {
			lines = append(lines, fmt.Sprintf("  %s  %s", platform, p.Platforms[platform]))
		}
	}
	return lines
}

func verifyCommand(a *cliapp.App) *cobra.Command {
	var dir string
	cmd := &cobra.Command{
		Use:   "verify",
		Short: "Verify installed plugins against plugins.lock",
		Long: `The command also lists unpinned plugins, without running or changing anything. Files for
other platforms are checked if present. Exits with 5 if a pinned file fails verification.
Unpinned plugins do not affect the exit code.` + pluginDirHelp,
		Args: cliapp.Args(),
		RunE: func(*cobra.Command, []string) error {
			dir, err := pluginDir(a, dir)
			if err != nil {
				return err
			}
			path, checked, unpinned, err := verifyPlugins(dir)
			if err != nil {
				return err
			}
			bad := 0
			for _, c := range checked {
				if c.Problem != "" {
					bad++
				}
			}
			object := map[string]any{"lock": path, "verified": bad == 0, "plugins": checked, "unpinned": unpinned}
			if err := a.PrintResult(object, verifiedLines(path, checked, unpinned)...); err != nil || bad == 0 {
				return err
			}
			f := &cliapp.Error{Exit: cliapp.ExitUnverified, Kind: "UNVERIFIED", Message: fmt.Sprintf("%d of %d files failed verification against %s", bad, len(checked), path)}
			if a.JSON {
				f.Kind = cliapp.KindReported
			}
			return f
		},
	}
	pluginDirFlag(cmd, &dir)
	return cmd
}

func verifiedLines(path string, checked []checkedPlugin, unpinned []string) (lines []string) {
	for _, c := range checked {
		line := fmt.Sprintf("%s/%s %s %s: ", c.Kind, c.Name, c.Version, c.Platform)
		if c.Problem == "" {
			line += "verified, " + c.Actual
		} else {
			line += "REJECTED: " + c.Problem
		}
		lines = append(lines, render.Clean(line))
	}
	if len(checked) == 0 {
		lines = append(lines, "nothing is pinned in "+render.Clean(path))
	}
	for _, name := range unpinned {
		lines = append(lines, fmt.Sprintf("%s: not pinned and will not run; to enable it, run: dona plugin lock %s", name, name))
	}
	return lines
}
