package testrun

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/dodona-project/dodona/internal/evidence/releasetests"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// A Runner runs one command. It is not safe for concurrent use.
type Runner struct {
	Command string   // it has passed CheckCommand
	Env     []string // of the command
	Secrets []string // to mask, besides those of Env, Command and the requests
	Reports Archive
	Log     *slog.Logger

	// Started is called before each run, with the directory of its report and its output.
	Started func(version, dir string)

	// Container runs the command in place of this machine's shell. Optional.
	Container Container

	// Timeout replaces releasetests.RunTimeout. Optional.
	Timeout time.Duration
}

// A Container runs a command on this machine's network.
type Container interface {
	// Shell returns the program that runs a command, which may write into dir.
	Shell(command, dir string) []string
	// Remove ends the container, which outlives that program.
	Remove(context.Context) error
}

// A Target is one version.
type Target struct {
	Name      string
	Address   string            // the host in the URLs that Transport gets, whose scheme is http
	Transport http.RoundTripper // connects to nothing else
	Site      *url.URL          // the scheme and host that the version expects; nil if unknown
	Origin    *url.URL          // at which a client could reach the version without Transport
	MTLS      bool              // Transport has an identity that the version admits
}

// An Outcome is the result of all runs.
type Outcome struct {
	Results *donav1.TestResults
	// Elsewhere has the other sites to which a version redirected the tests.
	Elsewhere []string
}

// Compare tests both versions as often as a verdict requires. It fails only if ctx ends.
func (r *Runner) Compare(ctx context.Context, before, after Target) (Outcome, error) {
	c := &comparison{Runner: r, targets: [...]Target{before, after}, secrets: newSecrets(r.Env, r.Command, r.Secrets)}
	results, err := releasetests.Collect(func(v releasetests.Version) (releasetests.Run, error) {
		return c.run(ctx, v), context.Cause(ctx)
	})
	slices.Sort(c.elsewhere)
	return Outcome{Results: results, Elsewhere: slices.Compact(c.elsewhere)}, err
}

// A comparison is what the runs of one Compare share.
type comparison struct {
	*Runner
	targets   [2]Target
	secrets   *secrets
	elsewhere []string
}

// run returns the results with their secrets masked.
func (c *comparison) run(ctx context.Context, version releasetests.Version) releasetests.Run {
	began := time.Now()
	run, err := c.attempt(ctx, version)
	if err != nil {
		run = releasetests.Run{Problem: donav1.TestRun_PROBLEM_NOT_STARTED, ExitCode: -1, Message: err.Error()}
	}
	mask := c.secrets.masker()
	run.Duration, run.Message = time.Since(began), mask.message(run.Message)
	for i := range run.Cases {
		test := &run.Cases[i]
		test.Suite, test.Name, test.Message = mask.name(test.Suite), mask.name(test.Name), mask.message(test.Message)
		test.File = mask.name(test.File)
	}
	return run
}

// attempt fails if the command could not be started.
func (c *comparison) attempt(ctx context.Context, version releasetests.Version) (releasetests.Run, error) {
	target := c.targets[version]
	dir, err := c.Reports.create(target.Name, c.Container != nil)
	if err != nil {
		return releasetests.Run{}, fmt.Errorf("cannot create a directory for the report: %w", err)
	}
	var output tail
	defer func() {
		if err := c.Reports.finish(dir, output.bytes()); err != nil {
			c.Log.Warn("cannot store the output of the tests, or delete old reports", "error", err)
		}
	}()
	// Each run has its own port, so a process that an earlier run has left cannot reach this version.
	proxy, err := startProxy(ctx, target, c.targets[1-version], c.secrets, c.guard(target))
	if err != nil {
		return releasetests.Run{}, err
	}
	v := values{url: proxy.url.String(), report: filepath.Join(dir.results(), "report.xml"), run: newRunID()}
	c.Started(target.Name, dir.path)
	exitCode, err := c.execute(ctx, v.expand(c.Command), dir.results(), &output)
	traffic := proxy.close()
	c.elsewhere = append(c.elsewhere, traffic.elsewhere...)

	run := releasetests.Run{ExitCode: exitCode, Requests: traffic.delivered}
	switch {
	case errors.Is(err, errTimeout):
		run.Problem = donav1.TestRun_PROBLEM_TIMEOUT
	case err != nil:
		return run, err
	case traffic.undelivered != nil && (version == releasetests.Old || traffic.delivered == 0):
		// Failures on the old version would hide regressions.
		run.Problem, run.Message = donav1.TestRun_PROBLEM_UNREACHABLE, traffic.undelivered.Error()
		return run, nil
	default:
		run.Cases, err = readReports(dir.results(), dir.created)
		run.Problem = problemOf(err)
	}
	run.Message = explain(err, traffic.failure, output.lastLines())
	restore := v.restorer()
	for i := range run.Cases {
		test := &run.Cases[i]
		test.Suite, test.Name, test.File = restore.Replace(test.Suite), restore.Replace(test.Name), restore.Replace(test.File)
		test.Signature = restore.Replace(test.Message)
	}
	return run, nil
}

// explain puts the causes that this package knows before the end of the output.
func explain(reportErr, proxyErr error, output string) string {
	if err := errors.Join(reportErr, proxyErr); err != nil {
		return strings.TrimSpace(err.Error() + "\n" + output)
	}
	return output
}

func (c *comparison) execute(ctx context.Context, command, dir string, output *tail) (exitCode int, err error) {
	timeout := releasetests.RunTimeout
	if c.Timeout > 0 {
		timeout = c.Timeout
	}
	ctx, cancel := context.WithTimeoutCause(ctx, timeout, fmt.Errorf("%w of %s", errTimeout, timeout))
	defer cancel()
	env := commandEnv(c.Env)
	if c.Container == nil {
		return runProcess(ctx, shell(command, env), output, c.Log)
	}
	if err := c.Container.Remove(ctx); err != nil { // that of a killed process
		return -1, err
	}
	defer func() {
		if err := c.Container.Remove(context.WithoutCancel(ctx)); err != nil {
			c.Log.Warn("cannot remove the container of the tests", "error", err)
		}
	}()
	words := c.Container.Shell(command, dir)
	cmd := exec.Command(words[0], words[1:]...)
	cmd.Env = env
	return runProcess(ctx, cmd, output, c.Log)
}
