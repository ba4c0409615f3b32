package systest

import (
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/dodona-project/dodona/internal/process/childproc"
	"github.com/dodona-project/dodona/internal/process/spawn"
)

// Process is a command that can be stopped and started again. Its output goes to
// logs/NAME.log. It is safe for concurrent use, and is killed with its descendants
// when the test ends.
type Process struct {
	Name string
	Log  *Log

	system  *System
	program string
	args    []string
	env     []string

	mu       sync.Mutex
	child    *spawn.Child // nil until started
	stopped  bool         // by Kill or Stop
	diskFull bool
	spawned  []*os.Process // descendants at each stop, which may have outlived it
}

// Start starts a command with additional environment variables.
func (s *System) Start(name string, env []string, program string, args ...string) *Process {
	s.t.Helper()
	p := s.newProcess(name, program)
	p.args, p.env = args, env
	Must(s.t, p.Start())
	return p
}

var launches atomic.Int64

// Launch is like Start, but the name need not be unique, and a test that fails prints the end of the log.
func (s *System) Launch(name, program string, args ...string) *Process {
	s.t.Helper()
	p := s.Start(fmt.Sprint(name, "-", launches.Add(1)), nil, program, args...)
	s.t.Cleanup(func() {
		if s.t.Failed() {
			output := p.Output()
			s.t.Logf("log of %s:\n%s", name, output[max(0, len(output)-4000):])
		}
	})
	return p
}

func (s *System) newProcess(name, program string) *Process {
	s.t.Helper()
	log, err := newLog(s.Path(name+".fifo"), s.Path("logs", name+".log"))
	Must(s.t, err)
	p := &Process{Name: name, Log: log, system: s, program: program}
	s.t.Cleanup(p.release)
	return p
}

// release leaves no process that could still write to the system's directory.
func (p *Process) release() {
	p.Kill()
	for _, descendant := range p.spawned {
		awaitDeath(descendant.Pid, func() bool { return descendant.Kill() == nil })
		_ = descendant.Release()
	}
	p.Log.release()
}

// Start starts the command again, unless it is running.
func (p *Process) Start() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.running() {
		return nil
	}
	output, err := p.Log.writer()
	if err != nil {
		return err
	}
	child, err := p.system.spawner.Start(p.Name, p.program, p.args, slices.Concat(p.system.Env, p.env), output)
	if err != nil {
		return err
	}
	p.child, p.stopped = child, false
	if p.diskFull {
		return limitFileSize(child.PID(), true)
	}
	return nil
}

func (p *Process) running() bool {
	if p.child == nil {
		return false
	}
	ended, _ := p.child.Ended()
	return !ended
}

// Exited reports whether the process has exited without Kill or Stop, and how.
func (p *Process) Exited() (bool, string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped || p.child == nil {
		return false, ""
	}
	return p.child.Ended()
}

// markStopped returns the running child, or nil.
func (p *Process) markStopped() *spawn.Child {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stopped = true
	if !p.running() {
		return nil
	}
	for _, pid := range descendants(p.child.PID()) {
		if descendant, err := os.FindProcess(pid); err == nil { // a handle that survives reuse of the ID
			p.spawned = append(p.spawned, descendant)
		}
	}
	return p.child
}

// Kill sends SIGKILL to the process group and waits until all of it has exited.
func (p *Process) Kill() {
	if child := p.markStopped(); child != nil {
		childproc.SignalGroup(child.PID(), syscall.SIGKILL)
		child.Kill()
		awaitGroup(child.PID())
	}
}

// Stop sends SIGTERM, and reports whether the process had to be killed after timeout.
func (p *Process) Stop(timeout time.Duration) (killed bool) {
	child := p.markStopped()
	if killed = child != nil && child.Stop(timeout); killed {
		awaitGroup(child.PID())
	}
	return killed
}

// StopWith signals the running process and returns its exit code.
func (p *Process) StopWith(signal syscall.Signal) int {
	t := p.system.t
	t.Helper()
	child := p.markStopped()
	if child == nil {
		t.Fatalf("%s is not running", p.Name)
	}
	Must(t, syscall.Kill(child.PID(), signal))
	return p.Wait()
}

// Descendants returns the IDs of all processes below this one. It requires Linux.
func (p *Process) Descendants() []int { return descendants(p.PID()) }

// PID returns the process ID, or 0 if the process is not running.
func (p *Process) PID() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.running() {
		return 0
	}
	return p.child.PID()
}

// Signal signals the process if it is running.
func (p *Process) Signal(signal syscall.Signal) {
	if pid := p.PID(); pid != 0 {
		_ = syscall.Kill(pid, signal) // fails only if it has just exited
	}
}

// SignalChildren signals the processes that this one started, such as plugins or
// the command of dona register. It requires Linux.
func (p *Process) SignalChildren(signal syscall.Signal) {
	for _, pid := range childrenByParent()[p.PID()] {
		_ = syscall.Kill(pid, signal)
	}
}

// SetDiskFull makes every write to a regular file fail, also after a restart. It
// requires Linux.
func (p *Process) SetDiskFull(full bool) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.diskFull = full
	if !p.running() {
		return nil
	}
	return limitFileSize(p.child.PID(), full)
}
