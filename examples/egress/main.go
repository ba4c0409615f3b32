// Command egress demonstrates "dona pool serve" with proxies and a website on loopback. It shows
// rotation, a sticky session, a proxy that dies without a failed request, and a list edit.
//
// It exits with 0 if every result is as expected, 1 if not, 2 for a usage error and 130 if
// interrupted. It leaves no process or file behind.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"
)

const (
	exitOK          = 0
	exitFailed      = 1
	exitUsage       = 2
	exitInterrupted = 130

	timeout = 3 * time.Minute
)

func main() {
	signal.Ignore(syscall.SIGPIPE) // clean up even if stdout is closed, as by head
	os.Exit(run(os.Args[1:], os.Stdout, os.Stderr))
}

func run(args []string, stdout, stderr io.Writer) int {
	flags := flag.NewFlagSet("egress", flag.ContinueOnError)
	flags.SetOutput(stderr)
	bin := flags.String("bin", "bin", "directory containing dona, dona-host and proxy-gateway")
	switch err := flags.Parse(args); {
	case errors.Is(err, flag.ErrHelp):
		return exitOK
	case err != nil:
		return exitUsage
	case flags.NArg() > 0:
		fmt.Fprintf(stderr, "egress: unexpected argument %q; see -help\n", flags.Arg(0))
		return exitUsage
	}
	dona, err := filepath.Abs(filepath.Join(*bin, "dona"))
	if err == nil {
		dona, err = exec.LookPath(dona)
	}
	if err != nil {
		fmt.Fprintf(stderr, "egress: %v; run \"make build\" or set -bin\n", err)
		return exitUsage
	}

	interrupted, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	defer stop()
	ctx, cancel := context.WithTimeout(interrupted, timeout)
	defer cancel()
	switch err := runDemo(ctx, dona, stdout); {
	case interrupted.Err() != nil:
		fmt.Fprintln(stderr, "egress: interrupted")
		return exitInterrupted
	case err != nil:
		fmt.Fprintln(stderr, "egress: FAILED:", err)
		return exitFailed
	}
	fmt.Fprintln(stdout, "\nAll checks passed. To serve your own list, see docs/pools/serve.md.")
	return exitOK
}
