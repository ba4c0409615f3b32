package register

import (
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
	if err := s.setHealth(context.WithoutCancel(ctx), healthChange{}); err != nil {
		return false, err
	}
	s.Log.Info("the command starts when its version may take jobs")
	tick := time.NewTicker(time.Second)
	defer tick.Stop()
	for {
		select {
		case <-s.Turn:
			return true, nil
		case <-ctx.Done():
			return false, nil
		case <-s.Stop:
			return false, nil
		case <-tick.C:
			s.served = s.served || s.registration.LeaseID() != ""
			if err := s.registration.Problem(); !s.served && permanent(err) {
				return false, err
			}
			s.reportReady() // or a service manager would give up before an approval
		}
	}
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
