// Package cli builds the command tree of dona and runs one command line. The program's main
// function and tests call Main.
//
// To add a command:
//
//  1. Write a function from *cliapp.App to *cobra.Command in the package of its group, such
//     as ../flagcmd. servicesCommand in ../servicecmd is a short example.
//  2. List it in that package's Command or Commands, and a new group in rootCommand. Groups
//     share code through ../cliapp and never import each other.
//  3. Give it an Example, list it in help_groups.go if its siblings are there, and name its JSON
//     result in testdata/reference/json.txt. Then make docs regenerates docs/reference/cli.md.
//  4. Test it with a script in testdata/script. If it has required flags or calls no host, add it
//     to the tables in commands_test.go.
//
// Shell completion and the syntax of flag values follow from the names of the arguments and
// flags.
package cli

import (
	"cmp"
	"context"
	"os"
	"os/signal"
	"slices"
	"strings"
	"syscall"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/applycmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/attestcmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/callcmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/callercmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/comparecmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/democmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/flagcmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/plugincmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/poolcmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/proxycmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/regioncmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/registercmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/releasecmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/rolloutcmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/servicecmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/setupcmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/shipcmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/storecmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/svidcmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/tokencmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/uicmd"
	"github.com/dodona-project/dodona/cmd/dona/internal/command/xdscmd"
)

// Main runs one command line and returns the exit code. SIGINT, SIGTERM or SIGHUP cancels
// the command; a second signal terminates the process immediately.
func Main(ctx context.Context, args []string) int {
	democmd.ServePlugin()
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(ctx, signals...)
	defer stop()
	context.AfterFunc(ctx, stop)
	cliapp.IgnoreBrokenPipe()
	return run(ctx, cliapp.New(os.Stdin, os.Stdout, os.Stderr, os.Getenv), args)
}

func run(ctx context.Context, a *cliapp.App, args []string) int {
	completing := len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd)
	root := rootCommand(a, completing)
	if len(args) > 0 && args[0] == "--version" {
		args = append([]string{"version"}, args[1:]...)
	}
	root.SetArgs(args)
	a.SetStreams(root)
	var helpErr error
	setHelp(root, &helpErr)
	err := root.ExecuteContext(ctx)
	return a.Finish(ctx, cmp.Or(err, helpErr), args)
}

// rootCommand builds the command tree.
func rootCommand(a *cliapp.App, completing bool) *cobra.Command {
	root := cliapp.Group("dona", "Dodona is a control plane that decides where each request goes, for services and for proxy pools",
		attestcmd.Command(a), callcmd.Command(a), callercmd.Command(a), comparecmd.Command(a), plugincmd.Command(a), poolcmd.Command(a), proxycmd.Command(a), registercmd.Command(a),
		registercmd.RunCommand(a), registercmd.PreStopCommand(), regioncmd.Command(a), setupcmd.Command(a), storecmd.Command(a), svidcmd.Command(a), uicmd.Command(a), xdscmd.Command(a), completionCommand(a), versionCommand(a))
	root.AddCommand(slices.Concat(
		applycmd.Commands(a, rolloutcmd.Watch), democmd.Commands(a), flagcmd.Commands(a), releasecmd.Commands(a),
		rolloutcmd.Commands(a), servicecmd.Commands(a), tokencmd.Commands(a))...)
	root.AddCommand(shipcmd.Command(a, shipcmd.Borrowed{Watch: rolloutcmd.WatchVariant, PrepareApply: applycmd.Prepare}), shipcmd.ExecCommand(a))
	root.Example = rootExample
	root.SilenceErrors, root.SilenceUsage = true, true
	root.CompletionOptions.DisableDefaultCmd = true
	a.AddFlags(root.PersistentFlags())
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		if left := cmd.Flags().Args(); cmd.HasSubCommands() && len(left) > 0 {
			return cliapp.UnknownCommand(cmd, left[0])
		}
		return cliapp.Usagef("%s; see %s --help", flagError(err), cmd.CommandPath())
	})
	root.SetHelpCommand(helpCommand())
	addCompletions(a, root)
	wrapFlags(root, completing)
	return root
}

// setHelp installs helpText, and makes --help after an unknown command a usage error instead of
// showing the parent's help. A help function cannot fail, so the error is stored in *result.
func setHelp(root *cobra.Command, result *error) {
	root.SetHelpFunc(func(cmd *cobra.Command, _ []string) {
		if left := cmd.Flags().Args(); cmd.HasSubCommands() && len(left) > 0 {
			*result = cliapp.UnknownCommand(cmd, left[0])
			return
		}
		cmd.Print(helpText(cmd))
	})
}

// helpCommand replaces cobra's help command with one that fails for an unknown command.
func helpCommand() *cobra.Command {
	return &cobra.Command{
		Use:     "help [COMMAND...]",
		Short:   "Show help for a command",
		Example: "  dona help rollout start",
		Args:    cobra.ArbitraryArgs,
		RunE: func(cmd *cobra.Command, args []string) error {
			named, left, err := cmd.Root().Find(args)
			if err != nil || len(left) > 0 {
				return cliapp.UnknownCommand(named, left[0])
			}
			return named.Help()
		},
		ValidArgsFunction: func(cmd *cobra.Command, args []string, _ string) (names []string, _ cobra.ShellCompDirective) {
			if named, left, err := cmd.Root().Find(args); err == nil && len(left) == 0 {
				for _, c := range named.Commands() {
					if c.IsAvailableCommand() {
						names = append(names, c.Name())
					}
				}
			}
			return names, cobra.ShellCompDirectiveNoFileComp
		},
	}
}
