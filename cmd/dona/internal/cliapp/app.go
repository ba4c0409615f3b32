// Package cliapp provides what the commands of dona share: the global flags, the host
// connection, argument parsing, output and exit codes. Package cli and the command groups call
// it.
//
// Scripts rely on these rules: results go to stdout and everything else to stderr. An error is
// one line, and sets one of the Exit codes. With --json, stdout is valid JSON even after an
// error, which is an object with the key "error".
package cliapp

import (
	"io"
	"log/slog"
	"sync"
	"time"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/terminal"
	"github.com/dodona-project/dodona/internal/process/logqueue"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// App is one run of the program. Commands read its fields only when they run, because the
// global flags are parsed after the command tree is built.
type App struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Getenv         func(string) string
	Screen         *terminal.Screen // on Stdout
	LogLevel       slog.Level       // of ServiceLogger

	// Global flags.
	Host         string
	Identity     string // directory
	Timeout      time.Duration
	JSON         bool
	CAFile       string
	apiTokenFile string

	screenMu sync.Mutex        // a watch may Draw from a timer while its stream calls Note
	queues   []*logqueue.Queue // behind Stdout and Stderr in a long-running command
	wrote    bool              // stdout is not empty
	writeErr error             // first error of cobra's writes to stdout
}

// New returns an App with the given standard streams and environment.
func New(stdin io.Reader, stdout, stderr io.Writer, getenv func(string) string) *App {
	return &App{Stdin: stdin, Stdout: stdout, Stderr: stderr, Getenv: getenv, Screen: terminal.New(stdout, getenv)}
}

// AddFlags defines the global flags and sets their defaults.
func (a *App) AddFlags(f *pflag.FlagSet) {
	f.StringVar(&a.Host, "host", "", "host address as host:port, or a comma-separated list to use the first reachable one (default $DONA_HOST, else "+defaultHost+")")
	f.StringVar(&a.Identity, "identity", "", "directory with cert.pem, key.pem and bundle.pem for mTLS (default $DONA_IDENTITY, then $SPIFFE_ENDPOINT_SOCKET, else plaintext)")
	f.StringVar(&a.apiTokenFile, "api-token-file", "", "file with an API token for the host's HTTPS listener (default: the token in $DONA_API_TOKEN)")
	f.StringVar(&a.CAFile, "ca-file", "", "CA certificates that verify the host when you use a token (default $DONA_CA_FILE)")
	f.BoolVar(&a.JSON, "json", false, "print one JSON object; with --watch, one per line")
	f.DurationVar(&a.Timeout, "timeout", 10*time.Second, "time limit for connecting, and for each request with its retries")
}

// ServiceLogger returns the logger of a long-running command, which writes JSON with
// --json. From this call on, a stalled or closed stdout or stderr loses lines instead of
// stopping the command.
func (a *App) ServiceLogger() *slog.Logger {
	stdout, stderr := logqueue.New(a.Stdout, logqueue.Options{}), logqueue.Stderr(a.Stderr)
	a.Stdout, a.Stderr, a.queues = stdout, stderr, []*logqueue.Queue{stdout, stderr}
	options := &slog.HandlerOptions{Level: a.LogLevel}
	log := slog.New(slog.NewTextHandler(stderr, options))
	if a.JSON {
		log = slog.New(slog.NewJSONHandler(stderr, options))
	}
	logqueue.ReportDrops(log.Warn)
	return log
}

// CloseQueues writes the queued output. [App.Finish] calls it.
func (a *App) CloseQueues() {
	for _, q := range a.queues {
		q.Close()
	}
	a.queues = nil
}

// Style returns the style of human-readable output.
func (a *App) Style() render.Style {
	return render.Style{Color: a.Screen.Color(), Width: a.Screen.Width()}
}

// SummaryReplacesStderr reports whether the summary of a rollout, which may be nil, makes its long
// texts on stderr redundant. A redirected stderr keeps them, because a script may read it.
func (a *App) SummaryReplacesStderr(st *donav1.RolloutStatus) bool {
	return !a.JSON && a.Style().Leads(st) && terminal.New(a.Stderr, a.Getenv).Live()
}
