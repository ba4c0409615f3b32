package shipcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/setup"
	"github.com/dodona-project/dodona/cmd/dona/internal/ship"
	"github.com/dodona-project/dodona/internal/backoff"
)

const (
	// workerSettleTime is how long a worker must run to count as started.
	workerSettleTime = 3 * time.Second
	// workerAttempts allows for one failed start.
	workerAttempts = 2
)

// awaitWorkers waits until the site's workers run the version, which is already stable.
func (r *release) awaitWorkers(ctx context.Context) error {
	for _, w := range r.site.Workers {
		if err := r.awaitWorker(ctx, w.Name); err != nil {
			return err
		}
	}
	return nil
}

func (r *release) awaitWorker(ctx context.Context, name string) error {
	unit := setup.WorkerUnit(r.service, name)
	runs, err := r.site.WorkerUnitRuns(ctx, name)
	if err != nil {
		return err
	}
	if !runs {
		r.app.Warnf("the worker %s is stopped; to start it, run: systemctl start %s", name, unit)
		return nil
	}
	earlierFailures := 0
	if w := r.site.WorkerState(name); w.Version == r.name {
		earlierFailures = w.Failures
	}
	deadline := time.Now().Add(r.site.StopTimeout() + 2*hostPatience)
	for attempt := 0; ; attempt++ {
		w := r.site.WorkerState(name)
		hasSwitched := w.Version == r.name
		hasSettled := w.Phase == ship.WorkerRunning && time.Since(w.Since) >= workerSettleTime
		hasCompleted := w.Phase == ship.WorkerRestarting && w.Problem == ""
		switch {
		case hasSwitched && (hasSettled || hasCompleted):
			r.warnAboutFailures(w)
			return nil
		case hasSwitched && w.Failures >= earlierFailures+workerAttempts, time.Now().After(deadline):
			r.printLastLines(ctx, unit)
			return fmt.Errorf("%s is the stable version, but the worker %s %s; nothing was rolled back; see journalctl -u %s", r.name, name, w.Describe(), unit)
		case attempt == 0:
			r.note("wait for the worker " + name + " to run " + r.name)
		case attempt%10 == 0:
			if err := r.checkStillStable(ctx); err != nil {
				return err
			}
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// warnAboutFailures covers a worker that keeps failing, but runs for workerSettleTime each time.
func (r *release) warnAboutFailures(w ship.WorkerState) {
	if w.Failures > 0 {
		r.app.Warnf("the worker %s %s; see journalctl -u %s", w.Name, w.Describe(), setup.WorkerUnit(r.service, w.Name))
	}
}
