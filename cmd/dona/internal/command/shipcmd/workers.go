package shipcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

const (
	// workerSettleTime is how long a worker must run to count as started. A large framework can load
	// for many seconds before it fails.
	workerSettleTime = 30 * time.Second
	// workerAttempts allows for one failed start.
	workerAttempts = 2
)

// A workerWatch follows one worker until it has started in a version, or has failed there.
type workerWatch struct {
	version         string
	state           ship.WorkerState // the latest one
	earlierFailures int              // in the version, before the watch
	// logStart precedes the worker's latest attempt, and follows the other versions. It is zero until
	// the worker has switched.
	logStart time.Time
}

func newWorkerWatch(version string, state ship.WorkerState) *workerWatch {
	w := &workerWatch{version: version, state: state}
	if w.hasSwitched() {
		w.earlierFailures = state.Failures
	}
	w.update(state)
	return w
}

func (w *workerWatch) update(state ship.WorkerState) {
	w.state = state
	awaitsAttempt := state.Phase == ship.WorkerRestarting && !w.hasFailed()
	switch {
	case !w.hasSwitched():
		w.logStart = time.Time{}
	case w.logStart.IsZero(), awaitsAttempt:
		w.logStart = state.Since
	}
}

func (w *workerWatch) hasSwitched() bool { return w.state.Version == w.version }

func (w *workerWatch) isRunning() bool { return w.hasSwitched() && w.state.Phase == ship.WorkerRunning }

// hasStarted includes a worker that has exited with code 0.
func (w *workerWatch) hasStarted() bool {
	hasSettled := w.isRunning() && time.Since(w.state.Since) >= workerSettleTime
	hasCompleted := w.hasSwitched() && w.state.Phase == ship.WorkerRestarting && w.state.Problem == ""
	return hasSettled || hasCompleted
}

func (w *workerWatch) hasFailed() bool {
	return w.hasSwitched() && w.state.Failures >= w.earlierFailures+workerAttempts
}

// workerHost is what a watch requires of the machine and the host.
type workerHost struct {
	state       func(name string) ship.WorkerState
	printLog    func(ctx context.Context, name string, since time.Time)
	checkStable func(context.Context) error
}

// awaitWorkers waits until the site's workers run the version, which is already stable.
func (r *release) awaitWorkers(ctx context.Context) error {
	var watches []*workerWatch
	for _, w := range r.site.Workers {
		runs, err := r.site.WorkerUnitRuns(ctx, w.Name)
		if err != nil {
			return err
		}
		if !runs {
			r.app.Warnf("the worker %s is stopped; to start it, run: systemctl start %s", w.Name, setup.WorkerUnit(r.service, w.Name))
			continue
		}
		watches = append(watches, newWorkerWatch(r.name, r.site.WorkerState(w.Name)))
	}
	return r.watchWorkers(ctx, watches, workerHost{state: r.site.WorkerState, printLog: r.printWorkerLines, checkStable: r.checkStillStable})
}

// watchWorkers follows all workers together, so that --max-wait cannot end before one has been seen to fail.
func (r *release) watchWorkers(ctx context.Context, watches []*workerWatch, host workerHost) error {
	giveUp := time.Now().Add(r.site.StopTimeout() + 2*hostPatience + workerAttempts*workerSettleTime)
	for attempt := 0; ; attempt++ {
		var pending []*workerWatch
		allRun := true
		for _, w := range watches {
			name := w.state.Name
			w.update(host.state(name))
			switch {
			case w.hasStarted():
				r.warnAboutFailures(w.state)
				continue
			case w.hasFailed(), time.Now().After(giveUp):
				host.printLog(ctx, name, w.logStart)
				return fmt.Errorf("%s is the stable version, but the worker %s %s; nothing was rolled back; see journalctl -u %s",
					r.name, name, w.state.Describe(), setup.WorkerUnit(r.service, name))
			case attempt == 0:
				r.note(fmt.Sprintf("wait for the worker %s to run %s for %s", name, r.name, workerSettleTime))
			}
			pending = append(pending, w)
			allRun = allRun && w.isRunning()
		}
		watches = pending
		if len(watches) == 0 {
			return nil
		}
		if !allRun && attempt%10 == 0 { // otherwise the workers themselves show that the version is stable
			if err := host.checkStable(ctx); err != nil {
				return err
			}
		}
		if r.hasExpired() {
			return r.endWatchEarly(watches)
		}
		if err := backoff.Sleep(ctx, pollInterval); err != nil {
			return err
		}
	}
}

// endWatchEarly gives the result at the end of --max-wait, which is success if every worker runs.
func (r *release) endWatchEarly(watches []*workerWatch) (err error) {
	for _, w := range watches {
		r.warnAboutFailures(w.state)
		r.note(fmt.Sprintf("--max-wait has ended the watch of the worker %s, which %s", w.state.Name, w.state.Describe()))
		if !w.isRunning() {
			err = cliapp.WaitExpired(r.service, r.maxWait)
		}
	}
	return err
}

// printWorkerLines prints nothing if since is zero.
func (r *release) printWorkerLines(ctx context.Context, name string, since time.Time) {
	if since.IsZero() {
		return
	}
	lines, err := r.site.WorkerLines(ctx, name, r.name, since)
	r.printLines(ctx, setup.WorkerUnit(r.service, name), lines, err)
}

// warnAboutFailures covers a worker that has failed, but runs again.
func (r *release) warnAboutFailures(w ship.WorkerState) {
	if w.Failures > 0 {
		r.app.Warnf("the worker %s %s; see journalctl -u %s", w.Name, w.Describe(), setup.WorkerUnit(r.service, w.Name))
	}
}
