package plugins

import (
	"context"
	"errors"
	"fmt"
	"time"
)

const idleReason = "idle; its process starts on the next call"

// errIdle means that a process was stopped because of Options.IdleTimeout.
var errIdle = errors.New("the plugin is idle")

// A suspension is a period in which a plugin is ready but has no process.
type suspension struct {
	demand chan struct{} // one token: a caller requires a process
	ended  chan struct{} // closed when there is one, or when the plugin is no longer ready
}

// idleTimer returns nil for a plugin that is never suspended. A probe's start would use up part
// of a check's timeout, and the commands of exec may keep files in the process's directory.
func (s *supervisor) idleTimer(g *generation) <-chan time.Time {
	timeout := s.host.options.IdleTimeout
	eligible := s.origin == SourceBuiltin && s.id.Kind != KindProbe && s.id.Name != "exec"
	if timeout <= 0 || !eligible {
		return nil
	}
	return time.After(timeout - g.unusedFor()%timeout)
}

func (g *generation) unusedFor() time.Duration {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.inflight > 0 {
		return 0
	}
	return time.Since(g.lastUsed)
}

// suspend stops the process if it is unused, and if an equivalent one can start quickly.
func (s *supervisor) suspend(g *generation) bool {
	config := s.processConfig()
	if config.Required || config.Restricted || !g.hasSettings(config) {
		return false
	}
	s.mu.Lock() // no call can enter while it is held
	healthy := s.state == StateReady && s.reason == "" && s.failed.cause == ""
	if !healthy || g.unusedFor() < s.host.options.IdleTimeout {
		s.mu.Unlock()
		return false
	}
	s.current = nil
	s.carry = nil // each instance is configured at its next call
	s.setLocked(StateReady, idleReason)
	s.suspended = &suspension{demand: make(chan struct{}, 1), ended: make(chan struct{})}
	s.mu.Unlock()

	s.logger.Debug("stopping the idle plugin", "generation", g.number)
	s.host.background.Go(func() {
		drain, cancel := context.WithTimeout(context.Background(), g.limits.DrainStop)
		defer cancel()
		g.stop(drain)
		s.host.dog.stopIfUnused()
	})
	return true
}

// awaitDemand returns when a suspended plugin is called or reloaded, or when ctx ends.
func (s *supervisor) awaitDemand(ctx context.Context) {
	s.mu.Lock()
	demand := s.suspended.demand
	s.mu.Unlock()
	select {
	case <-demand:
	case answer := <-s.reloads:
		s.takeReload(answer)
	case <-ctx.Done():
	}
}

// resumingLocked reports whether the process that is starting continues a suspended generation.
// Such a start is neither counted nor audited.
func (s *supervisor) resumingLocked() bool { return s.suspended != nil && s.asked == nil }

// acquire returns the generation for one call; the caller leaves it. It waits only for a
// suspended plugin.
func (s *supervisor) acquire(ctx context.Context) (*generation, error) {
	for {
		g, resumed, err := s.tryAcquire()
		if resumed == nil {
			return g, err
		}
		select {
		case <-resumed:
		case <-ctx.Done():
			return nil, fmt.Errorf("plugin %s is starting (%w): %w", s.id, ctx.Err(), ErrAway)
		}
	}
}

// tryAcquire sets exactly one of its results.
func (s *supervisor) tryAcquire() (g *generation, resumed <-chan struct{}, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.wantLocked()
	if s.current != nil && s.state == StateReady && s.current.enter() {
		return s.current, nil, nil
	}
	if s.suspended == nil {
		return nil, nil, s.awayLocked()
	}
	select {
	case s.suspended.demand <- struct{}{}:
	default:
	}
	return nil, s.suspended.ended, nil
}
