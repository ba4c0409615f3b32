// Package plugincmd implements dona plugin, which creates, tests, installs and operates
// plugins. Package cli adds it to the command tree.
package plugincmd

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// reloadTimeout is the default --timeout of a reload, slightly above the host's own limit.
const reloadTimeout = 65 * time.Second

// Command returns dona plugin.
func Command(a *cliapp.App) *cobra.Command {
	cmd := cliapp.Group("plugin", "Create, test, install and manage plugins",
		listCommand(a), inspectCommand(a), reloadCommand(a), resetCommand(a), logsCommand(a),
		newCommand(a), testCommand(a), installCommand(a), lockCommand(a), verifyCommand(a),
		callCommand(a), removeCommand(a), clusterCommand(a))
	cmd.Example = `  dona plugin list
  dona plugin new analysis my-check`
	return cmd
}

// pluginArgHelp ends the help of the commands that have a PLUGIN argument.
const pluginArgHelp = `

PLUGIN is KIND/NAME, such as analysis/prometheus: the first two columns of
"dona plugin list". You can omit KIND if the name is unique.`

func listCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "list",
		Short: "List plugins with their state, process and restart count",
		Args:  cliapp.Args(),
		RunE: a.RunWithHost(func(c *cliapp.Conn, _ []string) error {
			reply, err := c.Plugins()
			if err != nil {
				return err
			}
			return a.Print(reply, func() []string {
				if len(reply.GetPlugins()) == 0 {
					return []string{"the host at " + c.Target + " has no plugins"}
				}
				return slices.Concat(a.Style().Plugins(reply.GetPlugins()), a.Style().PeerPlugins(reply.GetOtherHosts()), a.Style().ClusterPlugins(reply.GetClusterPlugins()))
			})
		}),
	}
}

func inspectCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "inspect PLUGIN",
		Short:   "Show plugin details and recent warnings and errors",
		Example: "  dona plugin inspect analysis/prometheus",
		Long:    "The details include why the plugin last exited." + pluginArgHelp,
		Args:    cliapp.Args("PLUGIN"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withPlugin(a, cmd, args[0], func(c *cliapp.Conn, p *donav1.PluginRequest) error {
				reply, err := c.Plugins()
				if err != nil {
					return err
				}
				i := slices.IndexFunc(reply.GetPlugins(), func(x *donav1.PluginStatus) bool {
					return x.GetKind() == p.GetKind() && x.GetName() == p.GetName()
				})
				if i < 0 {
					return noPlugin(p.GetKind()+"/"+p.GetName(), reply.GetPlugins())
				}
				var problems []*donav1.PluginLogLine
				if !a.JSON {
					if problems, err = recentProblems(c, p); err != nil {
						return err
					}
				}
				return a.Print(reply.GetPlugins()[i], func() []string { return a.Style().Plugin(reply.GetPlugins()[i], problems) })
			})
		},
	}
}

func reloadCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:     "reload PLUGIN",
		Short:   "Reload the plugin settings and restart a plugin without dropping calls",
		Example: "  dona plugin reload analysis/prometheus",
		Long: `Reload a plugin on every host and, for a probe, every checker. Hosts read their plugin
settings and secrets again; invalid ones change nothing. The command reports each
member, and fails unless all of them confirm. A member that is down only causes a warning.

Start a new plugin process and switch to it once it passes its startup checks. No
calls are dropped. If the new process fails, the old one keeps serving. Interrupting
this command does not cancel the reload. The default --timeout is one minute.` + pluginArgHelp,
		Args: cliapp.Args("PLUGIN"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withPlugin(a, cmd, args[0], func(c *cliapp.Conn, p *donav1.PluginRequest) error {
				c.SetDefaultTimeout(cmd, reloadTimeout)
				operation := fmt.Sprintf("reload of %s/%s", p.GetKind(), p.GetName())
				var st *donav1.PluginStatus
				p.AllMembers = true
				if err := a.Busy(operation, func() (err error) {
					st, err = cliapp.Call(c, operation, c.Admin.ReloadPlugin, p)
					return err
				}); err != nil {
					return err
				}
				lines := []string{render.PluginLine(st)}
				if len(st.GetMembers()) > 0 {
					lines = append(lines, a.Style().PluginMembers(st.GetMembers())...)
				} else if strings.Contains(c.Target, ",") {
					a.Warnf("only one host was reloaded: it has no running peers")
				}
				running := slices.DeleteFunc(slices.Clone(st.GetMembers()), (*donav1.PluginMember).GetGone)
				if down := len(st.GetMembers()) - len(running); down > 0 {
					a.Warnf("%d of %d members are not responding and were not reloaded", down, len(st.GetMembers()))
				}
				return cmp.Or(a.Print(st, func() []string { return lines }), requireAll(a, operation+":", running))
			})
		},
	}
}

func resetCommand(a *cliapp.App) *cobra.Command {
	return &cobra.Command{
		Use:   "reset PLUGIN",
		Short: "Restart a plugin that is in backoff, quarantined or rejected",
		Long: `This also clears the plugin's crash history. The command does not wait for startup; check
with "dona plugin inspect".` + pluginArgHelp,
		Args: cliapp.Args("PLUGIN"),
		RunE: func(cmd *cobra.Command, args []string) error {
			return withPlugin(a, cmd, args[0], func(c *cliapp.Conn, p *donav1.PluginRequest) error {
				return cliapp.CallAndPrint(c, fmt.Sprintf("reset of %s/%s", p.GetKind(), p.GetName()), c.Admin.ResetPlugin, p, func(st *donav1.PluginStatus) []string {
					return []string{render.PluginLine(st)}
				})
			})
		},
	}
}

var pluginKinds = []string{"strategy", "probe", "analysis", "unknown"}

// withPlugin resolves a PLUGIN argument and runs do with it. It checks the syntax before it
// connects.
func withPlugin(a *cliapp.App, cmd *cobra.Command, text string, do func(*cliapp.Conn, *donav1.PluginRequest) error) error {
	kind, name, both := strings.Cut(text, "/")
	if !both {
		kind, name = "", text
	}
	if both && !slices.Contains(pluginKinds, kind) {
		return cliapp.Usagef("invalid plugin kind %s: must be strategy, probe, analysis or unknown, as in analysis/prometheus", limits.Quote(kind))
	}
	if err := limits.Name(name); err != nil {
		return cliapp.Usagef("PLUGIN name %v", err)
	}
	return a.WithHost(cmd.Context(), func(c *cliapp.Conn) error {
		if !both {
			var err error
			if kind, err = kindOf(c, name); err != nil {
				return err
			}
		}
		return do(c, &donav1.PluginRequest{Kind: kind, Name: name})
	})
}

// kindOf returns the kind of the only plugin with this name.
func kindOf(c *cliapp.Conn, name string) (string, error) {
	reply, err := c.Plugins()
	if err != nil {
		return "", err
	}
	var kinds []string
	for _, p := range reply.GetPlugins() {
		if p.GetName() == name {
			kinds = append(kinds, p.GetKind())
		}
	}
	for _, p := range reply.GetClusterPlugins() { // a pinned plugin is not listed while its key is missing
		if len(kinds) == 0 && p.GetName() == name && slices.Contains(pluginKinds, p.GetKind()) {
			kinds = append(kinds, p.GetKind())
		}
	}
	switch len(kinds) {
	case 0:
		return "", noPlugin(name, reply.GetPlugins())
	case 1:
		return kinds[0], nil
	}
	return "", cliapp.Usagef("plugin name %s is ambiguous: it matches %s; specify KIND/NAME", limits.Quote(name), strings.Join(kinds, "/"+name+" and ")+"/"+name)
}

// maxListedPlugins is how many plugins an error lists.
const maxListedPlugins = 20

func noPlugin(name string, available []*donav1.PluginStatus) error {
	var names []string
	for _, p := range available {
		names = append(names, p.GetKind()+"/"+p.GetName())
	}
	if more := len(names) - maxListedPlugins; more > 0 {
		names = append(names[:maxListedPlugins], fmt.Sprintf("%d more", more))
	}
	if len(names) == 0 {
		names = []string{"none"}
	}
	return cliapp.Failf("NOT_FOUND", "plugin %s not found; available plugins: %s", limits.Quote(name), strings.Join(names, ", "))
}
