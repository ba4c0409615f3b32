package shipcmd

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/container"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
	"github.com/dodona-project/dodona/internal/process/backoff"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	pollInterval = 100 * time.Millisecond

	// hostPatience is how long the host may take to act on a start or a crash.
	hostPatience = 30 * time.Second

	// startPatience is how long a start may take before its details are shown.
	startPatience = 20 * time.Second
)

// awaitHost polls until done returns true or an error, for at most hostPatience.
func awaitHost(ctx context.Context, done func() (bool, error)) (bool, error) {
	for deadline := time.Now().Add(hostPatience); ; {
		if ok, err := done(); ok || err != nil || time.Now().After(deadline) {
			return ok, err
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return false, err
		}
	}
}

func (r *release) startAndWatch(ctx context.Context) error {
	if r.site.Joined() {
		return r.startAndAwaitHealth(ctx)
	}
	start := r.startCanary
	if r.standing == ship.Serving {
		start = r.startStable
	}
	if err := start(ctx); err != nil {
		return err
	}
	if err := r.withinMaxWait(ctx, r.watch); err != nil {
		return err
	}
	return r.withinMaxWait(ctx, r.confirmServing)
}

func (r *release) startStable(ctx context.Context) error {
	if err := r.startAndAwaitHealth(ctx); err != nil {
		return err
	}
	return r.withinMaxWait(ctx, r.awaitReturn)
}

func (r *release) start(ctx context.Context) (<-chan error, error) {
	r.note("start " + r.site.Unit(r.name))
	started, err := r.site.Start(ctx, r.name)
	r.startClock()
	return started, err
}

// startAndAwaitHealth starts a version whose rollout this command does not follow.
func (r *release) startAndAwaitHealth(ctx context.Context) error {
	started, err := r.start(ctx)
	if err != nil {
		return err
	}
	r.unlock()
	var startErr error
	err = r.withinMaxWait(ctx, func(ctx context.Context) error {
		waiting, stop := context.WithCancel(ctx)
		var helper sync.WaitGroup
		defer helper.Wait()
		defer stop()
		helper.Go(func() { r.explainSlowStart(waiting) })
		return r.app.Busy("waiting for the health check", func() error {
			select {
			case startErr = <-started:
				return nil
			case <-ctx.Done():
				return ctx.Err()
			}
		})
	})
	if startErr != nil {
		return r.failedStart(ctx)
	}
	return err
}

// explainSlowStart prints what is known about a version that is not healthy after startPatience.
func (r *release) explainSlowStart(ctx context.Context) {
	if backoff.Sleep(ctx, startPatience) != nil {
		return
	}
	if starting, _ := r.site.IsStarting(ctx, r.name); !starting { // the release itself reports errors
		return
	}
	r.printLastLines(ctx)
	advice := "if its command or health path is wrong, correct that with dona setup " + r.service
	if port, _ := r.site.ContainerPort(ctx, r.name); port != "" {
		advice = fmt.Sprintf("it must listen on 0.0.0.0:%s in its container; if that or its health path is wrong, pass --port or --health to dona setup %s", port, r.service)
	}
	r.note(r.name + " is not healthy yet; " + advice + ", and repeat this command")
}

// startCanary keeps the lock until the host knows the version, so that releases supersede each
// other in the order in which they were installed.
func (r *release) startCanary(ctx context.Context) error {
	defer r.unlock()
	started, err := r.start(ctx)
	if err != nil {
		return err
	}
	for {
		select {
		case err := <-started:
			if err != nil {
				return r.awaitCrashReport(ctx) // without --max-wait, because this release may not continue
			}
			return nil
		case <-time.After(pollInterval):
		}
		v, err := r.status(r.name)
		if err != nil || v.GetState() == donav1.VariantStatus_STATE_ROLLING_OUT || v.GetStarting() {
			return err
		}
		if r.hasExpired() {
			r.noteContinuation()
			return cliapp.WaitExpired(r.service, r.maxWait)
		}
	}
}

// awaitCrashReport fails if the host will give no verdict on a unit that has failed, as when dona
// run rejects its own flags.
func (r *release) awaitCrashReport(ctx context.Context) error {
	reported, err := awaitHost(ctx, func() (bool, error) {
		v, err := r.status(r.name)
		return v.GetState() == donav1.VariantStatus_STATE_ROLLING_OUT || v.GetOutcome() != donav1.VariantStatus_OUTCOME_UNSPECIFIED, err
	})
	if reported || err != nil {
		return err
	}
	return errors.Join(r.failedStart(ctx), r.site.Stop(ctx, r.name))
}

func (r *release) failedStart(ctx context.Context) error {
	if ctx.Err() != nil {
		return ctx.Err()
	}
	r.printLastLines(ctx)
	return fmt.Errorf("%s did not start; see journalctl -u %s", r.name, r.site.Unit(r.name))
}

func (r *release) printLastLines(ctx context.Context) {
	lines, err := r.site.LastLines(ctx, r.name)
	r.printLines(ctx, r.site.Unit(r.name), lines, err)
}

// printLines prints the result of reading a unit's log.
func (r *release) printLines(ctx context.Context, unit string, lines []string, err error) {
	if err != nil && ctx.Err() == nil {
		r.app.Warnf("cannot read the log of %s: %v", r.name, err)
	}
	if len(lines) > 0 {
		r.note("the last lines of " + unit + ":")
	}
	for _, line := range lines {
		r.quote(line)
	}
	if r.site.Engine != "" && requiresPID1.MatchString(strings.Join(lines, "\n")) {
		r.note("this image has its own init process; release it with --env-file, and add --init=false to " + container.ArgsVariable + " in that file")
	}
}

// requiresPID1 matches the messages of s6-overlay and similar programs.
var requiresPID1 = regexp.MustCompile(`(?i)(only|must) (be )?run as (pid|process) 1\b`)

// watch prints the progress of the version, and fails unless it is promoted.
func (r *release) watch(ctx context.Context) error {
	watching, stop := context.WithCancelCause(ctx)
	var helpers sync.WaitGroup
	helpers.Go(func() { r.explainSlowStart(watching) })
	helpers.Go(func() { stop(r.awaitStop(watching)) })
	if r.skipChecks != "" {
		helpers.Go(func() {
			if err := r.promoteWhenHealthy(watching); err != nil {
				stop(err)
			}
		})
	}
	err := r.Watch(watching, r.app, r.service, r.name, r.exitOnApproval && r.skipChecks == "", r.adaptSummary)
	stop(nil)
	helpers.Wait()
	r.app.Screen.Keep()
	switch cause := context.Cause(watching); {
	case errors.Is(err, context.Canceled) && cliapp.HasKind(cause, "SUPERSEDED"):
		return cause
	case errors.Is(err, context.Canceled):
		r.noteContinuation()
		return cause
	case cliapp.HasKind(err, "ENDED"):
		if v, statusErr := r.status(r.name); statusErr == nil && ship.Withdrawn(v) {
			return cmp.Or(r.checkLaterClaim(), err)
		}
		r.afterRejection(ctx)
	}
	return err
}

// awaitStop returns when a later command has stopped the version before its rollout, or ctx has ended.
func (r *release) awaitStop(ctx context.Context) error {
	for {
		if err := backoff.Sleep(ctx, time.Second); err != nil {
			return err
		}
		if err := r.checkStopped(ctx); cliapp.HasKind(err, "SUPERSEDED") {
			return err
		}
	}
}

func (r *release) noteContinuation() {
	cancel := "dona rollout abort " + r.service
	if r.history.Stable == "" { // a first version has no rollout
		cancel = "systemctl disable --now " + r.site.Unit(r.name)
	}
	r.note("the release of " + r.name + " continues; repeat the command to follow it, or run: " + cancel)
}

func (r *release) promoteWhenHealthy(ctx context.Context) error {
	for {
		v, err := r.status(r.name)
		if err != nil {
			return err
		}
		if v.GetState() == donav1.VariantStatus_STATE_ROLLING_OUT {
			err := r.control("promote", &donav1.ControlRolloutRequest{Action: donav1.ControlRolloutRequest_ACTION_PROMOTE_ALL, Reason: r.skipChecks})
			if !isPremature(err) {
				return err
			}
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// afterRejection shows why a version crashed or never became healthy. It stops a first version,
// which systemd would otherwise restart forever.
func (r *release) afterRejection(ctx context.Context) {
	v, err := r.status(r.name)
	neverHealthy := v.GetRollout().GetCause() == donav1.RolloutStatus_CAUSE_NEVER_HEALTHY
	if v.GetRollout().GetCanaryCrashes() > 0 || neverHealthy || ship.FailedAsFirst(v) {
		r.printLastLines(ctx)
	}
	if ship.FailedAsFirst(v) {
		err = r.site.Stop(ctx, r.name)
	}
	if err != nil {
		r.app.Warnf("%v", err)
	}
}

// repeatVerdict fails with the reason for which the version was rejected before.
func (r *release) repeatVerdict(ctx context.Context) error {
	r.unlock()
	v, err := r.status(r.name)
	if err != nil {
		return err
	}
	if err := r.repeatSummary(render.SummarizedRollout(v)); err != nil {
		return err
	}
	r.note(r.name + " was rejected before; " + render.GoBack(v))
	r.afterRejection(ctx)
	if r.app.JSON {
		if err := r.app.PrintProto(v); err != nil {
			return err
		}
	}
	return r.app.EndedError(render.CurrentRollout(v), fmt.Sprintf("%s: %s was not released", r.service, r.name), render.RejectionCause(v))
}

// confirmServing checks the present, because a watch also succeeds for a promotion in the past.
func (r *release) confirmServing(ctx context.Context) error {
	var reply *donav1.StatusReply
	healthy, err := awaitHost(ctx, func() (_ bool, err error) {
		reply, err = r.conn.Status(r.service)
		return hasEndpoint(reply, r.name), err
	})
	if err != nil {
		return err
	}
	if err := r.checkStillStable(ctx); err != nil {
		return err
	}
	if !healthy {
		r.printLastLines(ctx)
		return fmt.Errorf("%s is the stable version, but is not healthy; see dona status %s", r.name, r.service)
	}
	if rollout := reply.GetRollout(); inProgress(rollout) { // it was requested after this command
		r.app.Warnf("%s is rolling out, and may replace %s; to prevent that, run: dona rollout abort %s", rollout.GetCanaryVariant(), r.name, r.service)
	}
	return nil
}

func (r *release) checkStillStable(ctx context.Context) error {
	switch v, err := r.status(r.name); {
	case err != nil:
		return err
	case render.Rejected(v):
		return r.repeatVerdict(ctx)
	case v.GetState() != donav1.VariantStatus_STATE_SERVING:
		return &cliapp.Error{Exit: cliapp.ExitSuperseded, Kind: "SUPERSEDED", Message: fmt.Sprintf("%s: %s no longer serves: %s", r.service, r.name, v.GetReason())}
	}
	return nil
}
