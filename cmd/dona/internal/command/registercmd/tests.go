package registercmd

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/spf13/pflag"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/register"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/envflags"
	"github.com/dodona-project/dodona/cmd/dona/internal/testrun"
	"github.com/dodona-project/dodona/internal/client"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/dona"
)

// ownTests is dona run --test.
type ownTests struct {
	runner testrun.Runner // its Command is empty without the flag
	isDue  *atomic.Bool   // nil without the flag
	noted  bool           // the log says why the tests do not run
}

func (t *ownTests) addFlag(flags *pflag.FlagSet) {
	flags.StringVar(&t.runner.Command, "test", "", "shell `COMMAND` that tests {url} and writes JUnit XML to {report}; it runs against both versions, with live data, before the first visitor (default: $"+envflags.Test+")")
}

// parse validates the flag, and announces the tests in the endpoint.
func (t *ownTests) parse(a *cliapp.App, flags *pflag.FlagSet, service string, e *dona.OwnEndpoint) error {
	if !flags.Changed("test") {
		t.runner.Command = a.Getenv(envflags.Test)
	}
	if t.runner.Command == "" && !flags.Changed("test") {
		return nil
	}
	if e.TCP {
		return cliapp.Usagef("--test cannot be combined with --tcp, because a TCP service has no rollouts")
	}
	if err := testrun.CheckCommand(t.runner.Command); err != nil {
		return cliapp.Usagef("--test %v", err)
	}
	e.HasTests, t.runner.Reports = true, testrun.NewArchive(service, a.Getenv)
	t.isDue = new(atomic.Bool)
	return nil
}

// attach lets a registered endpoint run the tests. They get the application's environment, except
// for its port, which leads to the new version even when the old one is being tested.
func (t *ownTests) attach(c *register.Config) {
	if !c.Endpoint.HasTests {
		return
	}
	t.runner.Log = c.Log
	t.runner.Env = slices.DeleteFunc(c.Command.Environ(), func(entry string) bool { return strings.HasPrefix(entry, "PORT=") })
	t.runner.Started = func(variant, dir string) {
		c.Log.Info("running the tests, which use live data", "variant", variant, "reports", dir)
	}
	instance := &testrun.Instance{Runner: &t.runner, Service: c.Endpoint.Service, IsDue: t.isDue.Load}
	c.WhileRegistered = func(ctx context.Context, r *dona.Registration) {
		instance.Serve(ctx, client.TestsOf((*client.Registration)(r)))
	}
}

// observe follows the status of the version.
func (t *ownTests) observe(log *slog.Logger, v *donav1.VariantStatus) {
	if t.isDue == nil {
		return
	}
	rollout := v.GetRollout()
	isRollingOut := v.GetState() == donav1.VariantStatus_STATE_ROLLING_OUT
	isPending := isRollingOut && rollout.GetState() == donav1.RolloutStatus_STATE_PENDING
	t.isDue.Store(isPending)
	switch {
	case t.noted:
	case isRollingOut && !isPending && rollout.GetTests() == nil:
		t.noted = true
		log.Warn("the rollout runs without the tests, because it began without them; pass --test to every instance of a version")
	case v.GetState() == donav1.VariantStatus_STATE_SERVING && rollout == nil:
		t.noted = true
		log.Info("the tests are skipped, because this version serves without a rollout")
	}
}
