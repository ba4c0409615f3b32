package register

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/dodona-project/dodona/internal/process/backoff"
)

// workerStartup is how long a queue worker must run before it is healthy, so that one that cannot
// start never counts as a running version.
const workerStartup = time.Second

// watchWorker is watchHealth for a queue worker, which is healthy while it runs.
func watchWorker(ctx context.Context, report func(healthChange)) {
	if backoff.Sleep(ctx, workerStartup) == nil {
		report(healthChange{})
	}
}

// awaitTurn registers a queue worker without starting it, so that its rollout can begin. It reports
// whether the command should start.
func (s *supervisor) awaitTurn(ctx context.Context) (start bool, err error) {
	if s.Turn == nil {
		err := s.awaitAdmission(ctx)
		return err == nil, err
	}
	s.Log.Info("the command starts when its version may take jobs")
	tick := time.NewTicker(statusInterval)
	defer tick.Stop()
	var turn <-chan struct{} // nil until the worker is registered
	for {
		if turn == nil {
			registered, err := s.registerIfAbleToCall(context.WithoutCancel(ctx))
			if err != nil {
				return false, err
			}
			if registered {
				turn = s.Turn
				tick.Reset(time.Second)
			}
		}
		select {
		case <-turn:
			return true, nil
		case <-ctx.Done():
			return false, nil
		case <-s.Stop:
			return false, nil
		case <-tick.C:
			current := cmp.Or(s.registration, s.starting)
			s.served = s.served || current.LeaseID() != ""
			if err := current.Problem(); !s.served && permanent(err) {
				return false, err
			}
			s.reportReady() // or a service manager would give up before an approval
		}
	}
}

// registerIfAbleToCall reports a queue worker as starting while it cannot call one of its services.
// It would keep retrying without a crash, and so replace a version that works.
func (s *supervisor) registerIfAbleToCall(ctx context.Context) (registered bool, _ error) {
	if s.CheckCalls != nil {
		if cause := s.CheckCalls(); cause != nil {
			return false, s.setHealth(ctx, healthChange{starting: true, cause: cause})
		}
	}
	err := s.setHealth(ctx, healthChange{})
	s.deregister(ctx, s.starting)
	s.starting = nil
	return true, err
}

// awaitAdmission returns an error if a host rejects a queue worker, so that it takes no job first.
func (s *supervisor) awaitAdmission(ctx context.Context) error {
	if s.AdmissionTimeout == 0 {
		return nil
	}
	change := healthChange{starting: true, cause: errors.New("the command has just started")}
	if err := s.setHealth(context.WithoutCancel(ctx), change); err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, s.AdmissionTimeout)
	defer cancel()
	for s.starting.LeaseID() == "" && backoff.Sleep(ctx, statusInterval) == nil {
		if err := s.starting.Problem(); permanent(err) {
			return err
		}
	}
	return nil
}

// stopWorker replaces the drain. A queue worker has no callers to wait for, and takes jobs until it
// gets its signal. It stays registered while it finishes the last one.
func (s *supervisor) stopWorker() {
	if s.registration != nil {
		s.registration.Drain()
	}
	s.stopChild()
}
