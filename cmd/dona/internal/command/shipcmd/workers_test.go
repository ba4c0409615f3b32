package shipcmd

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/cliapp"
	"github.com/dodona-project/dodona/cmd/dona/internal/site/ship"
)

const always = time.Hour

// A simulatedWorker switches to v2 after a delay. Each attempt then runs for its time and fails, and
// the next one starts 3 s later.
type simulatedWorker struct {
	delay    time.Duration
	attempts []time.Duration
}

func (s simulatedWorker) state(name string, start time.Time) ship.WorkerState {
	w := ship.WorkerState{Name: name, Phase: ship.WorkerFinishing, Version: "v1", Since: start}
	next := start.Add(s.delay)
	for _, length := range s.attempts {
		if time.Now().Before(next) {
			break
		}
		w.Version, w.Phase, w.Since, w.Problem = "v2", ship.WorkerRunning, next, ""
		end := next.Add(length)
		if time.Now().Before(end) {
			break
		}
		w.Phase, w.Since, w.Problem = ship.WorkerRestarting, end, "it exited with code 1"
		w.Failures++
		next = end.Add(3 * time.Second)
	}
	return w
}

func exitCode(err error) int {
	if err == nil {
		return 0
	}
	failed, _ := errors.AsType[*cliapp.Error](failure("web", err))
	return failed.Exit
}

func TestWorkerWatch(t *testing.T) {
	const s = time.Second
	healthy := simulatedWorker{attempts: []time.Duration{always}}
	slowFailure := simulatedWorker{s, []time.Duration{5 * s, 5 * s, 5 * s}}
	for name, c := range map[string]struct {
		workers        []simulatedWorker
		maxWait        time.Duration
		exit           int
		took, logStart time.Duration
		output         string
	}{
		"healthy":                 {workers: []simulatedWorker{healthy, healthy}, took: 30 * s},
		"already running":         {workers: []simulatedWorker{{-time.Minute, healthy.attempts}}},
		"fails after it loads":    {workers: []simulatedWorker{slowFailure}, exit: 1, took: 14 * s, logStart: 6 * s},
		"fails once":              {workers: []simulatedWorker{{s, []time.Duration{5 * s, always}}}, took: 39 * s, output: "warning: the worker a runs v2; failures: 1"},
		"long job, late failure":  {workers: []simulatedWorker{{2 * time.Minute, []time.Duration{29 * s, always}}}, took: 182 * s},
		"runs at the limit":       {workers: []simulatedWorker{healthy}, maxWait: 10 * s, took: 10 * s, output: "--max-wait has ended the watch"},
		"runs again at the limit": {workers: []simulatedWorker{slowFailure}, maxWait: 10 * s, took: 10 * s, output: "warning: the worker a runs v2; failures: 1"},
		"restarts at the limit":   {workers: []simulatedWorker{slowFailure}, maxWait: 7 * s, exit: 10, took: 7 * s, output: "exited with code 1"},
		"in a job at the limit":   {workers: []simulatedWorker{healthy, {time.Minute, healthy.attempts}}, maxWait: 10 * s, exit: 10, took: 10 * s},
		"the second one fails":    {workers: []simulatedWorker{healthy, slowFailure}, maxWait: 20 * s, exit: 1, took: 14 * s, logStart: 6 * s},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var stderr strings.Builder
				var r release
				r.app = cliapp.New(strings.NewReader(""), io.Discard, &stderr, func(string) string { return "" })
				r.site, r.service, r.name, r.maxWait = &ship.Site{}, "web", "v2", c.maxWait
				r.startClock()
				start := time.Now()
				var logStart time.Duration
				host := workerHost{
					state:       func(name string) ship.WorkerState { return c.workers[name[0]-'a'].state(name, start) },
					printLog:    func(_ context.Context, _ string, since time.Time) { logStart = since.Sub(start) },
					checkStable: func(context.Context) error { return nil },
				}
				var watches []*workerWatch
				for i := range c.workers {
					watches = append(watches, newWorkerWatch("v2", host.state(string(rune('a'+i)))))
				}
				err := r.watchWorkers(t.Context(), watches, host)
				if took := time.Since(start); exitCode(err) != c.exit || took != c.took {
					t.Errorf("got %v after %s, want exit %d after %s", err, took, c.exit, c.took)
				}
				if logStart != c.logStart {
					t.Errorf("the log starts at %s, want %s", logStart, c.logStart)
				}
				if !strings.Contains(stderr.String(), c.output) {
					t.Errorf("the output lacks %q:\n%s", c.output, &stderr)
				}
			})
		})
	}
}

func TestTheLogOfAnotherVersionIsNotPrinted(t *testing.T) {
	w := newWorkerWatch("v2", ship.WorkerState{Phase: ship.WorkerRestarting, Version: "v1", Since: time.Now()})
	if !w.logStart.IsZero() {
		t.Errorf("the log starts at %s", w.logStart)
	}
}

func TestMaxWaitStartsWithTheVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var r release
		r.service, r.maxWait = "web", 5*time.Second
		time.Sleep(8 * time.Second) // the migration
		r.startClock()
		start := time.Now()
		for result, want := range map[error]int{context.Canceled: cliapp.ExitWaitExpired, cliapp.Failf("ENDED", "rolled back"): 1} {
			err := r.withinMaxWait(t.Context(), func(ctx context.Context) error {
				<-ctx.Done()
				return result
			})
			if took := time.Since(start); exitCode(err) != want || took != r.maxWait {
				t.Errorf("got %v after %s, want exit %d", err, took, want)
			}
		}
	})
}
