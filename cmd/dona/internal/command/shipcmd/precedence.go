package shipcmd

import (
	"context"
	"fmt"
	"slices"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/render"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// The last command wins. The host ensures that only among the versions that it already knows, and
// only if the last command has a new one. This file covers the other cases.

func (r *release) superseded(by string) error {
	message := fmt.Sprintf("%s: %s was superseded: %s%s", r.service, r.name, ship.WithdrawalReason, by)
	return &cliapp.Error{Exit: cliapp.ExitSuperseded, Kind: "SUPERSEDED", Message: message}
}

// checkLaterClaim fails if a command that started after this one has requested another version.
func (r *release) checkLaterClaim() error {
	later, err := r.site.LaterClaim(r.ticket)
	if later != "" && later != r.name {
		return r.superseded(later)
	}
	return err
}

// takePrecedence makes this command's version the requested one. It requires the lock.
func (r *release) takePrecedence(ctx context.Context) error {
	if err := r.site.Claim(r.ticket, r.name); err != nil {
		return err
	}
	if r.site.Joined() { // the first machine decides
		return nil
	}
	names, err := r.site.Versions()
	if err != nil {
		return err
	}
	for _, name := range names {
		if err := r.stopIfWaiting(ctx, name); err != nil {
			return err
		}
	}
	return nil
}

// stopIfWaiting stops another version that has no rollout yet, and could get one after this command's.
func (r *release) stopIfWaiting(ctx context.Context, name string) error {
	if name == r.name || name == r.history.Stable {
		return nil
	}
	if used, err := r.site.InUse(ctx, name); err != nil || !used {
		return err
	}
	v, err := r.status(name)
	if err != nil {
		return err
	}
	isUnseen := v.GetState() == donav1.VariantStatus_STATE_UNKNOWN && (v.GetAutomatic() || r.history.Stable == "")
	if !isUnseen && !awaitsRollout(v) {
		return nil
	}
	r.changed = true
	return r.step("stop "+r.site.Unit(name)+", which was requested earlier", func() error { return r.site.Stop(ctx, name) })
}

func awaitsRollout(v *donav1.VariantStatus) bool {
	return v.GetCause() == donav1.VariantStatus_CAUSE_QUEUED || v.GetCause() == donav1.VariantStatus_CAUSE_BLOCKED
}

// abortOthers aborts every rollout that could replace the stable version. The end of one can start
// that of a version which waits on another machine.
func (r *release) abortOthers(ctx context.Context) error {
	if r.site.Joined() {
		return nil
	}
	var waiting string
	settled, err := awaitHost(ctx, func() (bool, error) {
		reply, err := r.conn.Status(r.service)
		if err != nil {
			return false, err
		}
		switch rollout := reply.GetRollout(); {
		case render.Deferred(rollout): // it ends once the stable version is healthy
			return true, nil
		case inProgress(rollout) && rollout.GetCanaryVariant() != r.name:
			waiting = rollout.GetCanaryVariant()
			return false, r.abort(waiting)
		}
		waiting, err = r.findWaiting(reply)
		return waiting == "", err
	})
	if err == nil && !settled {
		return fmt.Errorf("%s was requested earlier, and may still replace %s; stop it on every machine, and repeat the command", waiting, r.name)
	}
	return err
}

func (r *release) abort(canary string) error {
	r.changed = true
	r.note("abort the rollout of " + canary + ", which was requested earlier")
	err := r.control("abort", &donav1.ControlRolloutRequest{
		Action: donav1.ControlRolloutRequest_ACTION_ABORT, Reason: ship.WithdrawalReason + r.name, Withdrawal: true,
	})
	if isPremature(err) { // it has just ended
		return nil
	}
	return err
}

// findWaiting returns another version that runs on some machine and awaits its rollout, or "".
func (r *release) findWaiting(reply *donav1.StatusReply) (string, error) {
	checked := map[string]bool{r.name: true}
	for _, e := range slices.Concat(reply.GetConfig().GetEndpoints(), reply.GetStartingEndpoints()) {
		name := e.GetVariant()
		if checked[name] {
			continue
		}
		checked[name] = true
		if v, err := r.status(name); err != nil || awaitsRollout(v) {
			return name, err
		}
	}
	return "", nil
}

// checkStopped fails if a later command has stopped this command's version, on which the host may
// then give no verdict.
func (r *release) checkStopped(ctx context.Context) error {
	superseded := r.checkLaterClaim()
	if superseded == nil {
		return nil
	}
	if used, err := r.site.InUse(ctx, r.name); err != nil || used {
		return err
	}
	return superseded
}
