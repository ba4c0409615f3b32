// Package register is the core of dona register and dona run: it keeps an application's address
// registered while the application is healthy, optionally runs the application, and
// drains the endpoint before stopping it.
package register

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/internal/process/childproc"
	"github.com/dodona-project/dodona/internal/process/polling"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/sdk/dona"
)

const (
	statusInterval    = 100 * time.Millisecond
	deregisterTimeout = 2 * time.Second

	// readyWithoutHost is how long a healthy application waits for a host before it counts as
	// ready. During an outage, callers find it through their last configuration.
	readyWithoutHost = 10 * time.Second

	// signalSkew is how long a stop signal may trail the command's exit. Some service
	// managers signal both processes together, and that is not a crash.
	signalSkew = 25 * time.Millisecond
)

// Config describes one application.
type Config struct {
	Client       *dona.Client
	Endpoint     dona.OwnEndpoint
	Health       Health
	Command      *exec.Cmd // not started; nil if the application is managed elsewhere
	OwnPort      int       // if set, only the processes of Command may listen on this port
	StopSignal   syscall.Signal
	DrainTimeout time.Duration
	StopTimeout  time.Duration
	CrashTimeout time.Duration    // how long to keep reporting a crash at startup; may be 0
	Stop         <-chan os.Signal // the first signal drains; each later one skips a wait
	Reload       <-chan os.Signal // forwarded to Command; nil without one
	Log          *slog.Logger

	// AppAddress is where the application listens, if dona accepts mTLS for it at Endpoint.Address.
	AppAddress string

	// RefuseExposure closes the port of a command that other machines can reach without mTLS, or else
	// stops the command. Without it, the registration reports that.
	RefuseExposure bool

	// Withdraw makes callers fail over if the hosts could not tell them to. Optional.
	Withdraw func()

	// Linger delays the return after a stop signal, because an application without a Command may
	// still be making calls through dona. Optional.
	Linger time.Duration

	// LastDrainTimeout limits a drain while no other endpoint can serve. Optional.
	LastDrainTimeout time.Duration

	// AwaitHTTP requires an HTTP response at startup, even without a health URL. A container engine
	// accepts connections before the application does.
	AwaitHTTP bool

	// Terminate stops an application that is not a process of Command. If it fails, Command gets
	// StopSignal. Optional.
	Terminate func(context.Context) error

	// Ready is called once, when the application is healthy and either a host has accepted it
	// or none has done so for readyWithoutHost. Optional.
	Ready func()

	// WhileRegistered runs from the first registration until the application stops, crashes or moves.
	// Its context ends then, and the drain waits for it to return. Optional.
	WhileRegistered func(context.Context, *dona.Registration)

	// Turn is closed when a queue worker's command may start. If it is nil, that starts immediately.
	Turn <-chan struct{}

	// CheckCalls returns why a queue worker with a Turn cannot call one of its services. Optional.
	CheckCalls func() error

	// AdmissionTimeout is how long a queue worker without a Turn waits for a host to accept it. Optional.
	AdmissionTimeout time.Duration

	// Relocate is polled for a new address of the application. Optional.
	Relocate func(context.Context) (_ dona.OwnEndpoint, _ Health, moved bool)
}

// ExitError reports that the command failed, or exited without being told to.
type ExitError struct {
	Code  int // as in a shell: the exit status, or 128 plus the signal number
	state string
}

func (e *ExitError) Error() string { return "the command exited: " + e.state }

type supervisor struct {
	Config
	child        *childproc.Group   // nil without a command
	exited       <-chan struct{}    // nil without a command
	output       *output            // nil unless the command's output is read
	registration *dona.Registration // nil until the first passing health check
	starting     *dona.Registration // reports a slow start until then; nil otherwise
	served       bool               // a host has accepted a registration
	healthySince time.Time          // zero while the health check fails
	childStopped bool

	exposureChecked time.Time
	port            closedPort
}

func (c *Config) appAddress() string { return cmp.Or(c.AppAddress, c.Endpoint.Address) }

// Run returns after a stop signal, the end of ctx, the command's exit, or a permanent rejection
// by a host. The endpoint is deregistered and the command's processes are stopped by then.
func Run(ctx context.Context, c Config) (err error) {
	s := &supervisor{Config: c}
	defer s.reopenPort()
	if c.Command != nil {
		// Otherwise a different application would be registered as this variant.
		if !c.Endpoint.Worker && c.Health.checkListening(ctx, c.appAddress()) == nil {
			return fmt.Errorf("%s is already in use: its health check passes before the command has started", c.appAddress())
		}
		if inspect := c.Endpoint.Inspect; inspect != nil && *inspect {
			if s.output, err = inspectOutput(c.Command, c.Log); err != nil {
				return fmt.Errorf("read the command's output: %w", err)
			}
			defer s.output.close(c.StopTimeout)
		}
		if start, err := s.awaitTurn(ctx); !start {
			s.deregister(context.WithoutCancel(ctx), s.registration, s.starting)
			return err
		}
		if s.child, err = childproc.Start(c.Command, c.Log); err != nil {
			err = fmt.Errorf("start the command: %w", err)
			s.deregister(context.WithoutCancel(ctx), s.registration, s.starting)
			if c.CrashTimeout > 0 {
				ReportUnstartable(ctx, c, err)
			}
			return err
		}
		s.exited = s.child.Exited()
		s.Log.Info("command started", "pid", c.Command.Process.Pid)
	}
	crashed, err := s.monitor(ctx)
	for move, ok := errors.AsType[*relocation](err); ok; move, ok = errors.AsType[*relocation](err) {
		s.relocate(ctx, move)
		crashed, err = s.monitor(ctx)
	}
	if exposure, ok := errors.AsType[*exposureError](err); ok {
		s.refuse(ctx, exposure)
		return err
	}
	if crashed {
		err = s.reportCrash(ctx)
	} else if c.Endpoint.Worker {
		s.stopWorker()
	} else if err == nil {
		mayHaveCallers := s.drain(context.WithoutCancel(ctx))
		if mayHaveCallers && s.Withdraw != nil {
			s.Withdraw()
		}
	}
	s.deregister(context.WithoutCancel(ctx), s.registration, s.starting)
	if s.child == nil {
		if err == nil {
			s.linger()
		}
		return err
	}
	s.stopChild()
	if err != nil {
		return err
	}
	state := c.Command.ProcessState
	code := state.ExitCode()
	if ws, ok := state.Sys().(syscall.WaitStatus); ok && ws.Signaled() {
		code = 128 + int(ws.Signal())
	}
	if !crashed && (code == 0 || uint32(code) == childproc.TerminatedCode(s.StopSignal)) {
		return nil
	}
	return &ExitError{Code: code, state: state.String()}
}

// monitor keeps the registration in step with the health check until it is time to stop.
func (s *supervisor) monitor(ctx context.Context) (crashed bool, err error) {
	var checks sync.WaitGroup
	defer checks.Wait()
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	health := make(chan healthChange)
	checks.Go(func() { s.watchHealth(ctx, health) })
	moved := make(chan *relocation, 1)
	checks.Go(func() { s.watchAddress(ctx, moved) })
	tick := time.NewTicker(statusInterval)
	defer tick.Stop()
	for lease := ""; ; {
		select {
		case <-ctx.Done():
			return false, nil
		case <-s.Stop:
			return false, nil
		case move := <-moved:
			return false, move
		case sig := <-s.Reload:
			_ = s.Command.Process.Signal(sig) // fails only if the command has exited
		case <-s.exited:
			select {
			case <-s.Stop:
				return false, nil
			case <-time.After(signalSkew):
				return true, nil
			}
		case change := <-health:
			if err := s.checkExposure(ctx); err != nil {
				return false, err
			}
			if err := s.setHealth(context.WithoutCancel(ctx), change); err != nil {
				return false, err
			}
			if s.starting != nil && s.registration != nil {
				s.deregister(ctx, s.starting)
				s.starting = nil
			}
		case <-tick.C:
			if s.registration == nil {
				s.port.closeEarly(&s.Config)
				continue
			}
			if id := s.registration.LeaseID(); id != lease {
				if registration := s.registration; lease == "" && s.WhileRegistered != nil {
					checks.Go(func() { s.WhileRegistered(ctx, registration) })
				}
				lease, s.served = id, true
				s.Log.Info("endpoint registered", "service", s.Endpoint.Service, "variant", s.Endpoint.Variant, "endpoint", s.Endpoint.ID)
			}
			// Once the application has served, no control-plane error stops it.
			if err := s.registration.Problem(); !s.served && permanent(err) {
				return false, err
			}
			if time.Since(s.exposureChecked) >= exposureInterval {
				if err := s.checkExposure(ctx); err != nil {
					return false, err
				}
			}
			s.reportReady()
			if lease != "" && s.Ready == nil { // from now on, the poll only logs new leases
				tick.Reset(polling.Until(time.Second))
			}
		}
	}
}

func (s *supervisor) reportReady() {
	if s.Ready == nil || s.healthySince.IsZero() {
		return
	}
	if s.served || time.Since(s.healthySince) >= readyWithoutHost {
		s.Ready()
		s.Ready = nil
	}
}

// permanent reports whether retrying cannot help. An expired certificate will be renewed.
func permanent(err error) bool {
	switch status.Code(err) {
	case codes.InvalidArgument, codes.PermissionDenied:
		return true
	case codes.Unauthenticated:
		return protocol.ReasonOf(err) != protocol.StaleCertificate
	}
	return false
}

// setHealth registers on first use, so a crash during startup is also reported.
func (s *supervisor) setHealth(ctx context.Context, change healthChange) (err error) {
	r, e := &s.registration, s.Endpoint
	if s.output != nil {
		e.UncaughtErrors = s.output.Counts
	}
	s.healthySince = time.Now()
	if change.cause != nil {
		s.healthySince = time.Time{}
		e.Failed, e.Failure = !change.starting, change.cause.Error()
	}
	if change.starting {
		// With its own ID, it neither replaces an endpoint that serves nor uses up the time
		// over which the host ramps up a new endpoint's traffic.
		r, e.ID = &s.starting, fmt.Sprintf("starting-%.8x", sha256.Sum256([]byte(e.ID)))
		if e.FormerID != "" { // the role must wait for the real ID
			e.FormerID = e.ID
		}
	}
	if *r != nil {
		(*r).SetHealth(e.Failed, e.Failure)
		return nil
	}
	*r, err = s.Client.Register(ctx, e)
	return err
}

// reportCrash marks the endpoint as failed. If the command never became healthy, this report may
// be all that the hosts learn about its variant, so it waits for one to accept it. Otherwise
// it does not delay a restart.
func (s *supervisor) reportCrash(ctx context.Context) error {
	state, atStartup := s.Command.ProcessState.String(), s.registration == nil
	message := "command exited unexpectedly"
	if s.Command.ProcessState.Success() {
		message += "; it must keep running in the foreground, and dona cannot stop a daemon that it started"
	}
	s.Log.Error(message, "status", state)
	if s.output != nil {
		s.output.Flush() // so that the report includes the error that caused the crash
	}
	if atStartup {
		// Losing the port is not the variant's fault, and its address must not be registered.
		if err := s.checkListener(); err != nil {
			return err
		}
	}
	err := s.setHealth(context.WithoutCancel(ctx), healthChange{cause: &ExitError{state: state}})
	if err == nil && atStartup && s.CrashTimeout > 0 {
		s.awaitCrashRecord(ctx)
	}
	return err
}

// ReportUnstartable reports a command that could not be started as a crash at startup.
func ReportUnstartable(ctx context.Context, c Config, cause error) {
	s := &supervisor{Config: c}
	if s.setHealth(ctx, healthChange{cause: cause}) == nil {
		s.awaitCrashRecord(ctx)
		s.deregister(context.WithoutCancel(ctx), s.registration)
	}
}

func (s *supervisor) awaitCrashRecord(ctx context.Context) {
	timeout := time.After(s.CrashTimeout)
	for s.registration.LeaseID() == "" && !permanent(s.registration.Problem()) && ctx.Err() == nil {
		select {
		case <-time.After(statusInterval):
			continue
		case <-timeout:
		case <-s.Stop:
		}
		s.Log.Warn("no host has recorded the crash, so a watch of this variant may get no result")
		break
	}
}

// drain reports whether callers may still send requests, unless the user has skipped it.
func (s *supervisor) drain(ctx context.Context) (mayHaveCallers bool) {
	if s.registration == nil || s.registration.LeaseID() == "" {
		return s.registration != nil // callers find a restarted instance without a host
	}
	s.Log.Info("draining; signal again to skip", "timeout", s.DrainTimeout)
	ctx, cancel := context.WithTimeoutCause(ctx, s.DrainTimeout, errors.New("--drain-timeout expired"))
	defer cancel()
	ctx, cutShort := context.WithCancelCause(ctx)
	defer cutShort(nil)
	go s.limitLastDrain(ctx, cutShort)
	done := make(chan error, 1)
	go func() { done <- s.registration.DrainAndWait(ctx) }()
	select {
	case err := <-done:
		if err != nil {
			s.Log.Warn("drain incomplete; requests may fail", "error", err)
		} else {
			s.Log.Info("endpoint drained")
		}
		return err != nil
	case <-s.Stop:
		s.Log.Warn("drain skipped; requests may fail")
	case <-s.exited:
		s.Log.Warn("command exited before the drain finished; send stop signals to dona only")
	}
	cancel()
	<-done //nolint:errcheck // it was cancelled
	return false
}

func (s *supervisor) linger() {
	if s.Linger == 0 {
		return
	}
	s.Log.Info("keeping the ports of --call open while the application stops; signal again to skip", "timeout", s.Linger)
	select {
	case <-time.After(s.Linger):
	case <-s.Stop:
	}
}

func (s *supervisor) deregister(ctx context.Context, registrations ...*dona.Registration) {
	ctx, cancel := context.WithTimeout(ctx, deregisterTimeout)
	defer cancel()
	for _, r := range registrations {
		if r == nil {
			continue
		}
		if err := r.Close(ctx); err != nil {
			s.Log.Warn("no host confirmed the deregistration", "error", err)
		}
	}
}

// terminate asks the application to exit, without waiting. The returned function ends the attempt.
func (s *supervisor) terminate() (abandon func()) {
	if s.Endpoint.Worker {
		return s.child.TerminateFromTop(s.StopSignal)
	}
	if s.Terminate == nil {
		s.child.Terminate(s.StopSignal)
		return func() {}
	}
	ctx, cancel := context.WithCancel(context.Background())
	var attempt sync.WaitGroup
	attempt.Go(func() {
		if err := s.Terminate(ctx); err != nil && ctx.Err() == nil {
			s.Log.Warn("cannot stop the application; signaling the command instead", "error", err)
			s.child.Terminate(s.StopSignal)
		}
	})
	return func() {
		cancel()
		attempt.Wait()
	}
}

// stopChild waits for the whole process group, because a wrapper script can exit
// while the server that it started is still shutting down.
func (s *supervisor) stopChild() {
	if s.childStopped {
		return
	}
	s.childStopped = true
	defer s.child.Close()
	if s.child.Gone() {
		return
	}
	s.Log.Info("stopping the command; signal again to kill it", "timeout", s.StopTimeout)
	abandon := s.terminate()
	defer abandon()
	timeout := time.After(s.StopTimeout)
	for !s.child.Gone() {
		select {
		case <-time.After(statusInterval):
			continue
		case <-timeout:
		case <-s.Stop:
		}
		s.Log.Warn("killing the command")
		s.child.Kill()
		return
	}
}
