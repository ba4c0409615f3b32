package plugintest

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/text/line"
	"github.com/dodona-project/dodona/plugins"
)

// checkWait is the most that one check may take.
const checkWait = 30 * slack

// A check is one promise. run returns nil when it is kept, a *problem when it is
// not, or why it could not be looked at.
type check struct {
	name    string
	promise string
	process bool         // only a process can show it
	alone   bool         // others beside it would be measured too
	kind    plugins.Kind // only of this kind; empty = all
	run     func(ctx context.Context, r *run) error
}

// checks are all of them, in the order of the report. start comes first: without
// it there are no others.
var checks = []check{
	{name: "start", promise: "passes the startup checks in time and prints only the handshake to stdout", run: checkStart},
	{name: "describe", promise: "returns the same description every time, including with --describe", run: checkDescribe},
	{name: "configure", promise: "accepts a valid configuration repeatedly and concurrently", run: checkConfigure},
	{name: "unknown-field", promise: "rejects a configuration with an unknown field", run: checkUnknownField},
	{name: "deadline", promise: "stops a call when it times out or is canceled", run: checkDeadline},
	{name: "concurrency", promise: "handles its declared number of concurrent calls", run: checkConcurrency},
	{name: "inputs", promise: "handles unusual input without panicking", run: checkInputs},
	{name: "panic", promise: "keeps a failing call from affecting other calls", run: checkPanic},
	{name: "drain", promise: "finishes in-flight calls and rejects new ones when draining", run: checkDrain},
	{name: "sigterm", promise: "exits with its child processes within 5 s of SIGTERM", process: true, run: checkSigterm},
	{name: "lifeline", promise: "exits with its child processes within 5 s of the host exiting", process: true, run: checkLifeline},
	{name: "logs", promise: "writes only JSON log lines to stderr", process: true, run: checkLogs},
	{name: "leaks", promise: "leaks no goroutines, files or memory over 10,000 calls", alone: true, run: checkLeaks},
	{name: "plan", promise: "returns valid, deterministic plans", kind: plugins.KindStrategy, run: checkPlan},
	{name: "no-late-success", promise: "never reports success after the timeout", kind: plugins.KindProbe, run: checkNoLateSuccess},
	{name: "no-data-no-pass", promise: "never passes without data", kind: plugins.KindAnalysis, run: checkNoDataNoPass},
}

// A Promise is the name of a check and a description of the behavior that it expects.
type Promise struct{ Check, Text string }

// Checks lists the checks for all kinds of plugin.
func Checks() []Promise {
	list := make([]Promise, len(checks))
	for i, c := range checks {
		list[i] = Promise{c.name, c.promise}
	}
	return list
}

// A problem is a promise that is not kept.
type problem struct{ what, do string }

func (p *problem) Error() string { return p.what }

// broke is a problem: do is what the author does about it, format what was seen.
func broke(do, format string, args ...any) error {
	return &problem{what: fmt.Sprintf(format, args...), do: do}
}

// skip is why a check could not be made.
type skip string

func (s skip) Error() string { return string(s) }

// A run is one check's way to the plugin.
type run struct {
	target Target
	open   []func() // closed at the end, last first

	warning string   // reported if the check passes
	output  []string // of a plugin that does not start
}

// start starts the plugin for this check alone.
func (r *run) start(ctx context.Context) (*session, error) {
	s, err := open(ctx, r.target)
	if err != nil {
		return nil, broke("see the result of the start check, or run the plugin with --describe", "the plugin failed to start for this check: %v", err)
	}
	r.open = append(r.open, s.close)
	return s, nil
}

// caller starts the plugin, with a configured instance and a server it may ask.
func (r *run) caller(ctx context.Context, serve func() (*peer, error)) (*caller, error) {
	p, err := serve()
	if err != nil {
		return nil, err
	}
	r.open = append(r.open, p.close)
	s, err := r.start(ctx)
	if err != nil {
		return nil, err
	}
	c, err := s.caller(r.target.config, p)
	if err != nil {
		return nil, err
	}
	if err := c.configure(ctx, instance, c.config, false); err != nil {
		return nil, refusedConfig(err)
	}
	return c, nil
}

// refusedConfig is the problem of a configuration that the suite was given.
func refusedConfig(err error) error {
	var refused *plugins.ConfigError
	if errors.As(err, &refused) {
		return broke("supply a valid configuration with --config JSON or plugintest.Config", "%v", err)
	}
	return broke("respond to Configure, with violations if the configuration is invalid", "%v", err)
}

func (r *run) close() {
	for i := len(r.open) - 1; i >= 0; i-- {
		r.open[i]()
	}
}

// Test runs the checks, each against a newly started plugin. Failed checks are in the report.
// It returns an error only if the target is invalid, as with malformed JSON, or ctx is done.
func Test(ctx context.Context, t Target) (*Report, error) {
	t, err := t.check()
	if err != nil {
		return nil, err
	}
	report := &Report{Target: t.name, began: time.Now()}
	first := perform(ctx, t, checks[0])
	report.Results = append(report.Results, first)
	kind := report.describe(ctx, t)
	if kind == plugins.KindProbe || kind == plugins.KindAnalysis {
		t.firstByteWait = firstByteWaitFor(ctx, t)
	}
	t.waits = kind == plugins.KindProbe && waitsForTimeout(ctx, t)
	rest := make([]Result, len(checks)-1)
	// Most of them wait most of the time; four at once leave a small machine to the
	// plugin. Those that measure come last, each alone.
	var group sync.WaitGroup
	turn := make(chan struct{}, 4)
	for _, alone := range []bool{false, true} {
		for i, c := range checks[1:] {
			switch {
			case c.alone != alone || c.kind != "" && c.kind != kind:
			case first.Status != Passed:
				rest[i] = Result{Check: c.name, Promise: c.promise, Status: Skipped, Problem: "the plugin does not start"}
			case c.process && t.local != nil:
				rest[i] = Result{Check: c.name, Promise: c.promise, Status: Skipped, Problem: "requires a separate process"}
			case alone:
				rest[i] = perform(ctx, t, c)
			default:
				turn <- struct{}{}
				group.Go(func() {
					defer func() { <-turn }()
					rest[i] = perform(ctx, t, c)
				})
			}
		}
		group.Wait()
	}
	for _, r := range rest {
		if r.Check != "" {
			report.Results = append(report.Results, r)
		}
	}
	report.Took = time.Since(report.began)
	return report, ctx.Err()
}

func perform(ctx context.Context, t Target, c check) Result {
	ctx, cancel := context.WithTimeout(ctx, checkWait)
	defer cancel()
	began := time.Now()
	r := &run{target: t}
	err := c.run(ctx, r)
	r.close()
	result := Result{Check: c.name, Promise: c.promise, Status: Passed, Took: time.Since(began), output: strings.Join(r.output, "\n")}
	var bad *problem
	var no skip
	switch {
	case err == nil:
		result.warning = r.warning
	case errors.As(err, &no):
		result.Status, result.Problem = Skipped, err.Error()
	case errors.As(err, &bad):
		result.Status, result.Problem, result.Do = Failed, line.Of(bad.what, 2<<10), bad.do
	default:
		result.Status, result.Problem, result.Do = Failed, line.Of(err.Error(), 2<<10), "the test environment failed; check the machine and try again"
	}
	return result
}
