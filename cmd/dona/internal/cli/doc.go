// Package cli is the operator's command line: it reads arguments, calls one host
// over gRPC and writes what came back, for people or, with --json, as protojson
// with the names of the .proto files. Main is called by the program's main
// function and by nothing else; tests run the whole program through it.
//
// What it promises to scripts: results go to stdout and everything else to
// stderr; an error is one line that says what to do; with --json stdout holds
// valid JSON also then, an object with the key "error"; and the exit code says
// how it ended (see Exit…).
package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/terminal"
	"github.com/dodona-project/dodona/cmd/internal/logqueue"
)

// app is one run of the program.
type app struct {
	stdin  io.Reader
	out    io.Writer
	errOut io.Writer
	getenv func(string) string
	now    func() time.Time
	screen *terminal.Screen
	queues []*logqueue.Queue // behind out and errOut in a long-running command

	target   string
	identity string // directory of it
	timeout  time.Duration
	json     bool
	wrote    bool // something went to stdout

	apiTokenFile string
	caFile       string

	completing bool // a shell asks what may come next: cobra reads its line more than once

	// Found while help was shown, which cannot fail by itself.
	wrong     error // the command line is
	unwritten error // stdout takes nothing
}

// Main runs one command line to its end and returns the exit code. An interrupt,
// SIGTERM or the end of the terminal ends it with ExitInterrupted; a second one
// ends the process at once.
func Main(ctx context.Context, args []string) int {
	signals := []os.Signal{os.Interrupt, syscall.SIGTERM}
	if !signal.Ignored(syscall.SIGHUP) { // as under nohup
		signals = append(signals, syscall.SIGHUP)
	}
	ctx, stop := signal.NotifyContext(ctx, signals...)
	defer stop()
	context.AfterFunc(ctx, stop)
	ignoreBrokenPipe()
	a := &app{stdin: os.Stdin, out: os.Stdout, errOut: os.Stderr, getenv: os.Getenv, now: time.Now}
	a.screen = terminal.New(os.Stdout, a.getenv)
	return a.run(ctx, args)
}

func (a *app) run(ctx context.Context, args []string) int {
	defer a.closeQueues()
	a.completing = len(args) > 0 && strings.HasPrefix(args[0], cobra.ShellCompRequestCmd)
	root := a.root()
	if len(args) > 0 && args[0] == "--version" {
		args = append([]string{"version"}, args[1:]...)
	}
	root.SetArgs(args)
	root.SetIn(a.stdin)
	root.SetOut(counted{a})
	root.SetErr(a.errOut)
	a.refuseHelp(root)
	err := root.ExecuteContext(ctx)
	if err == nil {
		err = cmp.Or(a.wrong, writing(a.unwritten))
	}
	if ctx.Err() != nil && err != nil {
		err = &failure{code: ExitInterrupted, kind: "INTERRUPTED", msg: "interrupted"}
	}
	return a.report(err, args)
}

func (a *app) style() render.Style { return render.Style{Color: a.screen.Color()} }

func (a *app) root() *cobra.Command {
	root := group("dona", "Operate a Dodona host: deployments, canary rollouts, flags, policy, status",
		a.statusCommand(), a.servicesCommand(), a.serviceCommand(), a.rolloutCommand(), a.flagCommand(), a.segmentCommand(), a.policyCommand(),
		a.applyCommand(), a.diffCommand(), a.exportCommand(), a.registerCommand(), a.apiTokenCommand(), a.whoamiCommand(), a.uiCommand(),
		a.artifactCommand(), a.releaseCommand(), a.deployCommand(), a.ingressCommand(), a.proxyCommand(), a.shareCommand(), a.poolCommand(),
		a.pluginCommand(), a.storeCommand(), a.attestCommand(), a.svidCommand(), a.xdsCommand(), a.bucketCommand(), a.explainCommand(), a.demoCommand(), a.demoServiceCommand(), a.completionCommand(), a.versionCommand())
	root.Long = `Operate a Dodona host: deployments, canary rollouts, flags, policy, status.

Exit codes: 0 success, 1 operation failed, 2 invalid command line,
3 invalid configuration, 4 safety check failed, 5 verification failed or
diff found changes, 130 interrupted.`
	root.SilenceErrors, root.SilenceUsage = true, true
	root.CompletionOptions.DisableDefaultCmd = true
	f := root.PersistentFlags()
	f.StringVar(&a.target, "host", "", "host address as host:port, or a comma-separated list to use the first reachable one (default $DONA_HOST, else "+defaultHost+")")
	f.StringVar(&a.identity, "identity", "", "directory with cert.pem, key.pem and bundle.pem for mTLS (default $DONA_IDENTITY, then $SPIFFE_ENDPOINT_SOCKET, else plaintext)")
	f.StringVar(&a.apiTokenFile, "api-token-file", "", "file with an API token for the host's HTTPS listener (default: the token in $DONA_API_TOKEN)")
	f.StringVar(&a.caFile, "ca-file", "", "CA certificates that verify the host when you use a token (default $DONA_CA_FILE)")
	f.BoolVar(&a.json, "json", false, "print one JSON object; with --watch, one per line")
	f.DurationVar(&a.timeout, "timeout", 10*time.Second, "request timeout")
	root.SetFlagErrorFunc(func(cmd *cobra.Command, err error) error {
		return usage("%s; see %s --help", flagError(err), cmd.CommandPath())
	})
	root.SetHelpCommand(helpCommand())
	a.completeEach(root)
	a.wrapFlags(root)
	return root
}

// report says how it ended and turns that into the exit code.
func (a *app) report(err error, args []string) int {
	if err == nil {
		return ExitOK
	}
	var f *failure
	if !errors.As(err, &f) {
		f = &failure{code: ExitUsage, kind: "USAGE", msg: err.Error()}
	}
	if f.code == ExitFailed && f.kind == kindPipe {
		return f.code // nobody reads any more: nothing to say and nobody to say it to
	}
	if a.json || wantsJSON(args) {
		if !(f.code == ExitInterrupted && a.wrote) && f.kind != kindTold {
			a.writeError(f)
		}
	}
	fmt.Fprintf(a.errOut, "dona: %s\n", render.Clean(f.msg))
	return f.code
}

// wantsJSON looks for --json in a command line that could not be read to its end.
func wantsJSON(args []string) bool {
	for _, arg := range args {
		switch arg {
		case "--":
			return false
		case "--json", "--json=true":
			return true
		}
	}
	return false
}

// counted notes that something was written to stdout, or could not be.
type counted struct{ a *app }

func (c counted) Write(p []byte) (int, error) {
	c.a.wrote = true
	n, err := c.a.out.Write(p)
	c.a.unwritten = cmp.Or(c.a.unwritten, err)
	return n, err
}
