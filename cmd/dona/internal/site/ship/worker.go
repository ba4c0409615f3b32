package ship

import (
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"time"

	"github.com/dodona-project/dodona/cmd/dona/internal/site/setup"
	"github.com/dodona-project/dodona/internal/process/backoff"
)

const (
	// followInterval is how often a worker's supervisor queries the stable version.
	followInterval = time.Second
	restartDelay   = 3 * time.Second
)

// A WorkerPhase is what a worker is doing.
type WorkerPhase string

// The phases.
const (
	WorkerStopped    WorkerPhase = "stopped" // its unit does not run
	WorkerWaiting    WorkerPhase = "waiting" // for a stable version
	WorkerRunning    WorkerPhase = "running"
	WorkerFinishing  WorkerPhase = "finishing" // it has got SIGTERM
	WorkerRestarting WorkerPhase = "restarting"
)

// A WorkerState is what a worker's supervisor reports to other commands.
type WorkerState struct {
	Name     string      `json:"-"`
	Phase    WorkerPhase `json:"phase"`
	Since    time.Time   `json:"since"`
	Version  string      `json:"version,omitempty"`
	Failures int         `json:"failures,omitempty"` // of this version
	Problem  string      `json:"problem,omitempty"`  // why it is waiting or restarting; empty after exit code 0

	Settings map[string]string `json:"settings,omitempty"` // a keyed hash of each variable, while it runs
}

// Workers returns the states of a site's workers on this machine, or none if the caller is not root
// or the machine lacks the site.
func Workers(service string) []WorkerState {
	settings, _ := setup.Lookup(service) // empty after an error
	return (&Site{Settings: settings, root: "/"}).workerStates()
}

func (s *Site) workerStates() (states []WorkerState) {
	for _, w := range s.Workers {
		states = append(states, s.WorkerState(w.Name))
	}
	return states
}

// workerFile is in the runtime directory of the worker's unit, which systemd deletes when that stops.
func (s *Site) workerFile(name string) string {
	return filepath.Join(s.root, "run", strings.TrimSuffix(setup.WorkerUnit(s.Service, name), ".service"), "state.json")
}

// WorkerState returns the state of one worker.
func (s *Site) WorkerState(name string) WorkerState {
	state := WorkerState{Name: name}
	if data, err := os.ReadFile(s.workerFile(name)); err != nil || json.Unmarshal(data, &state) != nil {
		return WorkerState{Name: name, Phase: WorkerStopped}
	}
	return state
}

// WorkerUnitRuns reports whether systemd is running or starting a worker's supervisor.
func (s *Site) WorkerUnitRuns(ctx context.Context, name string) (bool, error) {
	state, err := s.unitState(ctx, setup.WorkerUnit(s.Service, name))
	return state.running, err
}

type supervisor struct {
	site   *Site
	worker setup.Worker
	stable func(context.Context) (string, error)
	state  WorkerState
}

// RunWorker keeps a worker running in the stable version until ctx ends. Two versions of it never run
// together. stable returns "" if there is none, and an error while the host is unavailable.
func (s *Site) RunWorker(ctx context.Context, w setup.Worker, stable func(context.Context) (string, error)) {
	v := &supervisor{site: s, worker: w, stable: stable}
	v.report(WorkerWaiting, "it is starting")
	for ctx.Err() == nil {
		delay := followInterval
		if name := v.chooseVersion(ctx); name != "" {
			delay = v.run(ctx, name)
		}
		_ = backoff.Sleep(ctx, delay) // the loop checks ctx
	}
}

// chooseVersion returns "" after it has reported why none can run.
func (v *supervisor) chooseVersion(ctx context.Context) string {
	name, hostErr := v.stable(ctx)
	if hostErr != nil {
		name, _ = v.site.LastStable(ctx) // the host's error explains an empty name
	}
	switch {
	case ctx.Err() != nil:
	case name == "" && hostErr != nil:
		v.report(WorkerWaiting, "the stable version is unknown: "+hostErr.Error())
	case name == "":
		v.report(WorkerWaiting, "there is no stable version yet")
	case !exists(v.site.Dir(name)):
		v.report(WorkerWaiting, "this machine lacks the stable version "+name)
	default:
		return name
	}
	return ""
}

// run returns when the worker has exited, with the time to wait before its next start.
func (v *supervisor) run(ctx context.Context, name string) time.Duration {
	s := v.site
	if name != v.state.Version {
		v.state = WorkerState{Version: name}
	}
	p, err := s.StartTask(ctx, Task{Version: name, Args: v.worker.Command, Container: "dona-worker_" + s.Service + "_" + v.worker.Name})
	if err != nil {
		v.state.Failures++
		v.report(WorkerRestarting, "it cannot start: "+err.Error())
		return restartDelay
	}
	if v.state.Settings, err = s.hashEach(p.variables); err != nil {
		s.warnf("cannot record the worker's settings: %v", err)
	}
	v.report(WorkerRunning, "")
	v.awaitChange(ctx, p, name)
	exited := p.hasExited()
	if !exited {
		v.report(WorkerFinishing, "")
	}
	if p.Stop(s.StopTimeout()) {
		s.warnf("%s was killed %s after SIGTERM; to allow more time, pass --worker-stop-timeout to dona setup", v.worker.Name, s.StopTimeout())
	}
	v.state.Settings = nil
	switch {
	case !exited:
		return 0
	case p.ExitCode == 0: // many workers exit after a number of jobs
		v.report(WorkerRestarting, "")
	default:
		v.state.Failures++
		v.report(WorkerRestarting, fmt.Sprint("it exited with code ", p.ExitCode))
	}
	return restartDelay
}

// awaitChange returns when the process has exited, ctx has ended, or another version is stable.
func (v *supervisor) awaitChange(ctx context.Context, p *Process, name string) {
	for {
		select {
		case <-p.Done:
			return
		case <-ctx.Done():
			return
		case <-time.After(followInterval):
		}
		if stable, err := v.stable(ctx); err == nil && stable != "" && stable != name {
			return
		}
	}
}

func (v *supervisor) report(phase WorkerPhase, problem string) {
	if phase == WorkerWaiting && v.state.Phase == phase && v.state.Problem == problem {
		return
	}
	if phase == WorkerWaiting {
		v.state = WorkerState{}
	}
	v.state.Phase, v.state.Problem, v.state.Since = phase, problem, time.Now()
	v.site.note("the worker " + v.worker.Name + " " + v.state.Describe())
	if err := writeJSON(v.site.workerFile(v.worker.Name), v.state); err != nil {
		v.site.warnf("cannot report the worker's state: %v", err)
	}
}

// NeedsAttention reports whether the worker is stopped or failing. One that keeps crashing shortly after
// its start is running most of the time.
func (w WorkerState) NeedsAttention(now time.Time) bool {
	switch w.Phase {
	case WorkerRestarting:
		return w.Problem != ""
	case WorkerRunning:
		return w.Failures > 1 && now.Sub(w.Since) < time.Minute
	default:
		return w.Phase == WorkerStopped
	}
}

// Describe returns the rest of a sentence that starts with the worker's name.
func (w WorkerState) Describe() string {
	text := "is " + string(w.Phase)
	switch w.Phase {
	case WorkerRunning:
		text = "runs " + w.Version
	case WorkerFinishing:
		text = "is finishing its job in " + w.Version
	case WorkerRestarting:
		text += " in " + w.Version
	}
	if w.Problem != "" {
		text += ", because " + w.Problem
	}
	if w.Failures > 0 {
		text += fmt.Sprint("; failures: ", w.Failures)
	}
	return text
}
