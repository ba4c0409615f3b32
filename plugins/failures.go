package plugins

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/metadata"

	"github.com/dodona-project/dodona/internal/protocol/handshake"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

const (
	// logFailuresEvery limits the log lines about a plugin's calls.
	logFailuresEvery = 30 * time.Second
	// returnGrace is how long a handler may take to return after its deadline.
	returnGrace = 250 * time.Millisecond
)

// failures summarizes a plugin's failed calls, and keeps its latest error of any kind. Guarded by supervisor.mu.
type failures struct {
	count          uint64
	last           string
	at             time.Time
	logged, warned time.Time
}

func (f *failures) note(reason string) { f.last, f.at = clip(reason, 512), time.Now() }

// Failed records a call that produced no result. reason must not contain secrets.
func (h *Host) Failed(id ID, reason string) {
	s, ok := h.known(id)
	if !ok {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	f := &s.failures
	f.count++
	f.note(reason)
	if time.Since(f.logged) >= logFailuresEvery {
		f.logged = f.at
		s.logger.Warn("plugin call failed", "error", f.last, "failed_calls", f.count)
	}
}

// Repaired logs that a response was accepted after a field was shortened or dropped.
func (h *Host) Repaired(id ID, flaw string) {
	s, ok := h.known(id)
	if !ok {
		return
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if f := &s.failures; time.Since(f.warned) >= logFailuresEvery {
		f.warned = time.Now()
		s.logger.Warn("plugin response was sanitized", "reason", flaw)
	}
}

func (h *Host) callFailed(id ID, err error) {
	var rejected *AnswerError // Reject has recorded it
	if !errors.Is(err, context.Canceled) && !errors.As(err, &rejected) {
		h.Failed(id, err.Error())
	}
}

// diagnose decides whether missed deadlines are the fault of the process or of a
// backend that it waits for. Only the former counts toward quarantine.
func (h *Host) diagnose(g *generation, missed int) {
	defer g.diagnosing.Store(false)
	select {
	case <-time.After(returnGrace):
	case <-h.ctx.Done():
		return
	}
	ctx, cancel := context.WithTimeout(h.ctx, g.limits.Describe)
	defer cancel()
	var trailer metadata.MD
	_, err := pluginv1.NewLifecycleClient(g.conn).Describe(ctx, &pluginv1.DescribeRequest{HostVersion: g.launch.version},
		grpc.MaxCallRecvMsgSize(maxDescription), grpc.Trailer(&trailer))
	reported, overdue := trailer.Get(handshake.OverdueTrailer), 0
	if len(reported) > 0 {
		overdue, _ = strconv.Atoi(reported[0])
	}
	switch {
	case h.stopping():
	case err != nil || overdue >= g.limits.MissedInRow:
		g.replace(fmt.Sprintf("missed %d deadlines in a row", missed))
	case len(reported) == 0 && h.mayRefresh(g):
		// It may be deadlocked. A reload fixes that and is harmless otherwise.
		g.logger.Warn("reloading the plugin after missed deadlines", "missed", missed)
		_ = h.Reload(h.ctx, g.id.Kind, g.id.Name) // the supervisor logs a failure
	}
}

// mayRefresh allows one precautionary reload of the serving process per quarantine window.
func (h *Host) mayRefresh(g *generation) bool {
	s, ok := h.known(g.id)
	if !ok {
		return false
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.current != g || time.Since(s.refreshed) < g.limits.QuarantineIn {
		return false
	}
	s.refreshed = time.Now()
	return true
}
