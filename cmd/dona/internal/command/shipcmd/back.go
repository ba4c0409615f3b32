package shipcmd

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// goBack rolls back before it starts the version, which would otherwise exit as retired.
func (r *release) goBack(ctx context.Context) error {
	if err := r.takeLock(ctx); err != nil {
		return err
	}
	if err := r.readHistory(); err != nil {
		return err
	}
	if err := r.chooseEarlierVersion(); err != nil {
		return err
	}
	err := r.step("check "+r.site.Dir(r.name), func() error {
		_, err := r.site.RestoreImage(ctx, r.name)
		return err
	})
	if err != nil {
		return err
	}
	if err := r.prepareReturn(ctx); err != nil {
		return err
	}
	if r.site.Joined() {
		return r.followFirstMachine(ctx)
	}
	r.note("roll back to " + r.name)
	request := &donav1.ControlRolloutRequest{
		Action: donav1.ControlRolloutRequest_ACTION_ROLLBACK_TO, Variant: r.name, RolloutId: r.rolloutID, Reason: "dona ship --back",
	}
	if err := r.control("rollback", request); err != nil {
		return err
	}
	if err := r.takePrecedence(ctx); err != nil {
		return err
	}
	if err := r.abortOthers(ctx); err != nil {
		return err
	}
	return r.completeRollback(ctx)
}

func (r *release) prepareReturn(ctx context.Context) error {
	if err := r.checkLaterClaim(); err != nil {
		return err
	}
	from := r.history.Stable
	if from != r.name || r.site.Joined() {
		return r.warnAboutReturn(from)
	}
	reply, err := r.conn.Status(r.service)
	if err != nil {
		return err
	}
	if rollout := reply.GetRollout(); inProgress(rollout) {
		return r.warnAboutReturn(rollout.GetCanaryVariant())
	}
	return errors.Join(r.noteIfLive(ctx), r.warnAboutReturn(from))
}

// chooseEarlierVersion defaults to the stable version of the latest rollout, so that repeating the
// command does not go further back.
func (r *release) chooseEarlierVersion() error {
	name := r.back
	if name == previous {
		reply, err := r.conn.StatusIfExists(r.service)
		if err != nil {
			return err
		}
		if name = reply.GetRollout().GetStableVariant(); name == "" {
			return errors.New("there is no previous version")
		}
		if name == r.history.Stable && !inProgress(reply.GetRollout()) {
			r.app.Warnf("the latest rollout is already undone; to go further back, use --back=NAME with a name from: dona rollout list %s", r.service)
		}
	}
	installed, err := r.site.Versions()
	if err != nil {
		return err
	}
	if !slices.Contains(installed, name) {
		return fmt.Errorf("%s does not exist, so ship that version again; this machine has: %s", r.site.Dir(name), strings.Join(installed, ", "))
	}
	r.name = name
	return nil
}

func (r *release) completeRollback(ctx context.Context) error {
	if err := r.startAndAwaitHealth(ctx); err != nil {
		return fmt.Errorf("%w; the rollback waits until it is healthy, or until you ship another version", err)
	}
	if err := r.withinMaxWait(ctx, r.awaitReturn); err != nil {
		return err
	}
	return r.withinMaxWait(ctx, r.confirmServing)
}

// awaitReturn waits for a rollback or abort that was deferred until the version is healthy.
func (r *release) awaitReturn(ctx context.Context) error {
	var rollout *donav1.RolloutStatus
	complete, err := awaitHost(ctx, func() (bool, error) {
		reply, err := r.conn.Status(r.service)
		rollout = reply.GetRollout()
		return !render.Deferred(rollout), err
	})
	if err == nil && !complete {
		return fmt.Errorf("the rollback to %s has not completed: %s", r.name, rollout.GetReason())
	}
	return err
}

// followFirstMachine starts a version to which the first machine has already returned.
func (r *release) followFirstMachine(ctx context.Context) error {
	v, err := r.status(r.name)
	if err != nil {
		return err
	}
	if r.history.Standing(v) != ship.Serving {
		return fmt.Errorf("%s has no traffic; first run this command on %s", r.name, r.site.Remote)
	}
	return r.startAndAwaitHealth(ctx)
}
