package plugins

import (
	"context"
	"fmt"
	"time"
)

// Reloads as the supervisor's loop makes them: of a plugin that is away, and
// beside a generation that takes calls.

// takeReload makes a reload of a plugin that is away its next start, as if it
// had been reset, and reports false when the plugin is not used at all.
func (s *supervisor) takeReload(answer chan error) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.state == StateStopped {
		return false
	}
	s.wanted, s.ends, s.asked = true, nil, answer
	return true
}

// answer tells the one who asked for a reload what became of it.
func (s *supervisor) answer(err error) {
	if s.asked != nil {
		if err != nil {
			err = fmt.Errorf("reload plugin %s: %w", s.id, err)
		}
		s.asked <- err
		s.asked = nil
	}
}

// proven is what came of a start beside a running generation.
type proven struct {
	generation *generation // nil with an error
	err        error
}

func (p proven) discard() {
	if p.generation != nil {
		p.generation.discard()
	}
}

// prove starts a new generation beside the old one, which is watched meanwhile.
func (s *supervisor) prove(ctx context.Context, old *generation) <-chan proven {
	s.mu.Lock()
	s.carry = old.instances.all()
	s.mu.Unlock()
	done := make(chan proven, 1)
	s.host.background.Go(func() {
		g, err := s.launch(ctx, old)
		done <- proven{g, err}
	})
	return done
}

// reload makes a proven generation the one that takes calls, or says why there is
// none.
func (s *supervisor) reload(old *generation, p proven) error {
	if p.err != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		if s.current != old {
			return fmt.Errorf("reload plugin %s: generation %d exited during the reload and its replacement failed: %w", s.id, old.number, p.err)
		}
		err := fmt.Errorf("reload plugin %s: keeping generation %d: %w", s.id, old.number, p.err)
		reason := clip(err.Error(), 512)
		s.setLocked(old.health.Load().state(), reason)
		s.logger.Error("reload failed", "reason", reason)
		return err
	}
	s.publish(p.generation)
	if err := p.generation.heldBack; err != nil {
		return fmt.Errorf("reload plugin %s: %w", s.id, err)
	}
	s.host.events.emit(s.event(EventReload, p.generation, fmt.Sprintf("generation %d replaced %d", p.generation.number, old.number)))
	return nil
}

// retire stops a replaced generation after its last call, which may take up to
// maxAnalysisDeadline, or when ctx ends.
func (s *supervisor) retire(ctx context.Context, old *generation) {
	s.host.background.Go(func() {
		old.close()
		select {
		case <-old.idle:
		case <-ctx.Done():
		}
		drain, cancel := context.WithTimeout(context.Background(), old.limits.DrainReload)
		defer cancel()
		cut := context.AfterFunc(ctx, func() { time.AfterFunc(old.limits.DrainStop, cancel) })
		defer cut()
		old.stop(drain)
	})
}
