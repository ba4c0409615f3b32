// Package fence keeps the callers of a TCP service away from an endpoint that is not its primary, even
// if they have missed a switch.
package fence

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const (
	// handoverWait is how long a new primary waits for the former one to confirm that it has stopped.
	handoverWait = 3 * time.Second
	// promotionWait is how long an endpoint that is no primary holds a session before it refuses it,
	// because a caller can learn of a switch first. Both waits together are below a caller's timeout.
	promotionWait = time.Second
)

// A Fence has the role of one endpoint, and the sessions that depend on it. It is safe for concurrent use.
type Fence struct {
	service string
	log     *slog.Logger
	report  func() // called when Applied may have changed

	mu       sync.Mutex
	self     *donav1.AssignedPrimary
	roles    *donav1.TcpRoles // nil while the list is from a host that sends none
	learned  time.Time        // of the epoch in roles
	saved    *donav1.TcpRoles // the latest that would outlast a restart
	changed  chan struct{}
	sessions map[*session]bool
}

type session struct {
	end   context.CancelFunc
	ended chan struct{}
}

// New returns the fence of a service's endpoint. It calls report when [Fence.Applied] may have changed.
func New(service string, log *slog.Logger, report func()) *Fence {
	return &Fence{service: service, log: log, report: report, changed: make(chan struct{}), sessions: map[*session]bool{}}
}

// Identify says which endpoint the port belongs to. Call it before the port accepts a connection.
func (f *Fence) Identify(id, region string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.self = &donav1.AssignedPrimary{Id: id, Region: region}
}

// Latest returns the roles to enforce when a host has sent some. Those of a restored or lagging
// host do not undo a switch.
func (f *Fence) Latest(sent *donav1.TcpRoles) *donav1.TcpRoles {
	f.mu.Lock()
	defer f.mu.Unlock()
	if sent != nil && epochOf(sent) < epochOf(f.roles) {
		return f.roles
	}
	return sent
}

func epochOf(roles *donav1.TcpRoles) uint64 { return roles.GetPrimaries().GetEpoch() }

// Use returns once the sessions that the roles exclude have ended.
func (f *Fence) Use(roles *donav1.TcpRoles) {
	f.mu.Lock()
	if f.roles == nil || epochOf(roles) != epochOf(f.roles) {
		f.learned = time.Now()
	}
	f.roles = roles
	close(f.changed)
	f.changed = make(chan struct{})
	var excluded []*session
	if !f.serves() {
		excluded = slices.Collect(maps.Keys(f.sessions))
	}
	f.mu.Unlock()

	for _, s := range excluded {
		s.end()
	}
	for _, s := range excluded {
		<-s.ended
	}
	if len(excluded) > 0 {
		f.log.Warn("closed the callers' sessions, because this endpoint is no longer the primary", "sessions", len(excluded))
	}
}

// Saved notes that the roles in use would also apply after a restart without hosts.
func (f *Fence) Saved() {
	f.mu.Lock()
	f.saved = f.roles
	wait := f.handoverLeft()
	f.mu.Unlock()
	if wait > 0 {
		time.AfterFunc(wait, f.report)
	} else {
		f.report()
	}
}

// Applied returns the primaries that the port fully enforces. They are empty while it knows none, or
// waits for a former primary. A nil Fence returns nil.
func (f *Fence) Applied() *donav1.PrimaryAssignment {
	if f == nil {
		return nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.saved != f.roles || f.handoverLeft() > 0 {
		return &donav1.PrimaryAssignment{}
	}
	return cmp.Or(f.saved.GetPrimaries(), &donav1.PrimaryAssignment{})
}

// serves reports whether the endpoint may have sessions. It requires f.mu.
func (f *Fence) serves() bool {
	if f.roles == nil || f.roles.Balanced {
		return true
	}
	for _, primary := range f.roles.Primaries.GetByRegion() {
		if primary.GetId() == f.self.GetId() && primary.GetRegion() == f.self.GetRegion() {
			return true
		}
	}
	return false
}

// handoverLeft returns how much longer the endpoint waits for a former primary. It requires f.mu.
func (f *Fence) handoverLeft() time.Duration {
	if !slices.Contains(f.roles.GetWaiting(), f.self.GetId()) {
		return 0
	}
	return handoverWait - time.Since(f.learned)
}

// Enter admits a session of a caller that may use the service. The returned context ends when the
// endpoint stops being a primary. Call leave once the application's connection is closed. The caller
// may read the error. A nil Fence admits every session.
func (f *Fence) Enter(ctx context.Context, caller string) (_ context.Context, leave func(), _ error) {
	// Replicas follow each other, and the hosts' probes check every endpoint.
	if f == nil || caller == f.service || strings.HasPrefix(caller, "@") {
		return ctx, func() {}, nil
	}
	ctx, end := context.WithCancel(ctx)
	s := &session{end: end, ended: make(chan struct{})}
	if err := f.await(ctx, s); err != nil {
		end()
		return nil, nil, err
	}
	return ctx, func() { f.remove(s) }, nil
}

// await adds a session as soon as the endpoint accepts it.
func (f *Fence) await(ctx context.Context, s *session) error {
	refuseAt := time.Now().Add(promotionWait)
	for {
		f.mu.Lock()
		serves, wait, changed, id := f.serves(), f.handoverLeft(), f.changed, f.self.GetId()
		accepts := serves && wait <= 0
		if accepts {
			f.sessions[s] = true
		}
		f.mu.Unlock()
		if !serves {
			wait = time.Until(refuseAt)
		}
		switch {
		case accepts:
			return nil
		case wait <= 0:
			return fmt.Errorf("endpoint %s is not the primary of %s; this caller may be cut off from the hosts, see dona status %[2]s", id, f.service)
		}
		select {
		case <-changed:
		case <-time.After(wait):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (f *Fence) remove(s *session) {
	s.end()
	f.mu.Lock()
	delete(f.sessions, s)
	f.mu.Unlock()
	close(s.ended)
}
