// Command dona-host is the control plane. See docs/reference/configuration.md for its
// settings.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"strings"
	"syscall"

	"github.com/dodona-project/dodona/builtin"
	"github.com/dodona-project/dodona/cmd/internal/gctune"
	"github.com/dodona-project/dodona/cmd/internal/pid1"
	"github.com/dodona-project/dodona/cmd/internal/sdnotify"
	"github.com/dodona-project/dodona/host"
	"github.com/dodona-project/dodona/host/config"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/process/buildinfo"
	"github.com/dodona-project/dodona/internal/process/logqueue"
	"github.com/dodona-project/dodona/internal/text/units"
)

// Exit codes, the same for all programs.
const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitConfig      = 3
	exitRefused     = 4
	exitInterrupted = 130
)

// gcPercent lets a small or busy host grow by 80% between collections. A large one, whose
// memory is mostly idle streams, grows by as little as 30%, and so does one that allocates little.
func gcPercent(live, garbageRate float64) int {
	const minAllowance, minSeconds, idleRate = 48 << 20, 4, 256 << 10
	if garbageRate < idleRate {
		return 30
	}
	return int(min(max(100*max(minAllowance, minSeconds*garbageRate)/live, 30), 80))
}

func main() {
	builtin.Dispatch() // a plugin's process never gets past this line
	pid1.Supervise()
	if os.Getenv("GOGC") == "" {
		gctune.Start(context.Background(), gcPercent)
	}
	os.Exit(logqueue.Run(func(stderr io.Writer) int { return run(os.Args[1:], os.Environ(), os.Stdout, stderr) }))
}

func run(args, environ []string, stdout, stderr io.Writer) int {
	if len(args) > 0 && (args[0] == "init" || args[0] == "operator") {
		return prepare(args[0], args[1:], stdout, stderr)
	}
	if len(args) > 0 && args[0] == "adopt" {
		return adopt(args[1:], environ, stdout, stderr)
	}
	if len(args) == 2 && args[0] == restoreCommand {
		return restoreBackup(args[1], environ, os.Stdin, stdout, stderr)
	}
	file, given, done, code := parse(flag.NewFlagSet("dona-host", flag.ContinueOnError), args, environ, stdout, stderr)
	if done {
		return code
	}
	cfg, err := config.Load(file, environ, given)
	if err != nil {
		return badConfig(stderr, err)
	}
	log := newLogger(cfg, stderr)
	for _, warning := range cfg.Warnings {
		log.Warn(warning.String())
	}
	for _, name := range config.UnknownVariables(environ) {
		log.Warn("ignoring an unknown environment variable; dona-host --help lists the valid ones", "name", name)
	}

	ctx, cancel := context.WithCancelCause(context.Background())
	defer cancel(nil)
	signals := make(chan os.Signal, 2)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM)
	go func() {
		first := <-signals
		cancel(interrupt{first})
		<-signals // a second one means it: do not drain
		os.Exit(exitInterrupted)
	}()

	hangups := make(chan os.Signal, 1)
	signal.Notify(hangups, syscall.SIGHUP)
	h, err := host.New(cfg, log)
	if err == nil {
		h.OnStarted(sdnotify.Ready)
		h.SetConfigLoader(func() (*config.Config, error) { return config.Load(file, environ, given) })
		go func() {
			for range hangups {
				_ = h.ReloadPlugins(ctx) // it logs errors
			}
		}()
		err = h.Run(ctx)
	}
	var by interrupt
	var wrong *config.Error
	switch {
	case errors.As(err, &wrong):
		return badConfig(stderr, err)
	case errors.Is(err, store.ErrRefused):
		log.Error("safety check failed", "error", err)
		return exitRefused
	case err != nil:
		log.Error("failed", "error", err)
		return exitFailed
	case errors.As(context.Cause(ctx), &by) && by.signal == syscall.SIGINT:
		return exitInterrupted
	}
	return exitOK
}

func badConfig(stderr io.Writer, err error) int {
	_, _ = fmt.Fprintf(stderr, "dona-host: invalid configuration:\n%s\n", err)
	return exitConfig
}

type interrupt struct{ signal os.Signal }

func (i interrupt) Error() string { return i.signal.String() }

// parse reads the command line; done means that there is nothing left to run.
func parse(flags *flag.FlagSet, args, environ []string, stdout, stderr io.Writer) (file string, given map[string]string, done bool, code int) {
	flags.SetOutput(io.Discard)
	version := flags.Bool("version", false, "")
	flags.StringVar(&file, "config", env(environ, "DONA_CONFIG"), "")
	for _, s := range config.Settings() {
		if s.Flag == "" {
			continue
		}
		if s.Bool {
			flags.Var(new(units.BoolFlag), s.Flag, "")
		} else {
			flags.String(s.Flag, "", "")
		}
	}
	if len(args) == 1 && args[0] == "version" {
		args = []string{"--version"}
	}
	err := flags.Parse(args)
	switch {
	case errors.Is(err, flag.ErrHelp):
		usage(stdout)
		return "", nil, true, exitOK
	case err == nil && flags.NArg() > 0:
		err = fmt.Errorf("unexpected argument %q", flags.Arg(0))
	}
	if err != nil {
		_, _ = fmt.Fprintf(stderr, "dona-host: %s; see dona-host --help\n", err)
		return "", nil, true, exitUsage
	}
	if *version {
		_, _ = fmt.Fprintln(stdout, "dona-host", buildinfo.Version())
		return "", nil, true, exitOK
	}
	given = map[string]string{}
	flags.Visit(func(f *flag.Flag) { given[f.Name] = f.Value.String() })
	return file, given, false, exitOK
}

func env(environ []string, name string) string {
	for _, e := range environ {
		if value, ok := strings.CutPrefix(e, name+"="); ok {
			return value
		}
	}
	return ""
}

func usage(w io.Writer) {
	_, _ = fmt.Fprint(w, "dona-host runs the control plane.\n\n"+
		"  dona-host --dev              run locally, without configuration\n"+
		"  dona-host --config FILE\n"+
		"  dona-host adopt --reason WHY accept a foreign store while the host is stopped; takes the flags below\n"+
		"  dona-host init DIR           set up a host with mTLS in DIR: CA, operator identity, configuration\n"+
		"  dona-host operator DIR       issue a new operator identity\n\n")
	_, _ = fmt.Fprintf(w, "  --%-22s %s [DONA_CONFIG]\n", "config FILE", "YAML configuration file")
	for _, s := range config.Settings() {
		if s.Flag == "" {
			continue
		}
		def := ""
		if s.Default != "" && !s.Bool {
			def = " (" + s.Default + ")"
		}
		_, _ = fmt.Fprintf(w, "  --%-22s %s%s [%s]\n", s.Flag, s.Help, def, s.Env())
	}
	_, _ = fmt.Fprintf(w, "  --%-22s %s\n", "version", "print the version")
}
