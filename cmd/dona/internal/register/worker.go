package register

import (
	"context"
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
		return true, nil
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

// stopWorker replaces the drain. A queue worker has no callers to wait for, and takes jobs until it
// gets its signal. It stays registered while it finishes the last one.
func (s *supervisor) stopWorker() {
	if s.registration != nil {
		s.registration.Drain()
	}
	s.stopChild()
}
