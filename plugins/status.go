package plugins

import donav1 "github.com/dodona-project/dodona/proto/dona/v1"

// What a supervisor tells of its plugin: to operators, and to the audit log.

// State is where a plugin is.
type State string

// The states. Only ready ones take calls.
const (
	StateReady       State = "ready"
	StateStarting    State = "starting"
	StateBackoff     State = "backoff"     // comes back by itself
	StateQuarantined State = "quarantined" // exited too often: retried periodically, and on reset or reload
	StateRejected    State = "rejected"    // cannot be started: comes back after a reset or reload
	StateDraining    State = "draining"
	StateStopped     State = "stopped" // not used yet, or the host stops
)

var states = []State{StateReady, StateStarting, StateBackoff, StateQuarantined, StateRejected, StateDraining, StateStopped}

func (s *supervisor) status() *donav1.PluginStatus {
	s.mu.Lock()
	defer s.mu.Unlock()
	p := &donav1.PluginStatus{
		Kind: string(s.id.Kind), Name: s.id.Name, Version: s.version, Source: string(s.file.Source),
		State: string(s.state), Reason: s.reasonLocked(), Digest: s.file.Digest,
		Generation: s.number, Starts: s.starts, Exits: s.exits, Required: s.config().Required,
	}
	if f := s.failures; !f.at.IsZero() {
		p.FailedCalls, p.LastError, p.LastErrorUnix = f.count, f.last, f.at.Unix()
	}
	if g := s.current; g != nil {
		p.Source, p.Digest = string(g.file.Source), g.file.Digest
		p.Generation, p.Pid, p.Instances = g.number, int32(g.pid()), uint32(g.instances.len())
	}
	return p
}

// reasonLocked is the reason of the state, and the note.
func (s *supervisor) reasonLocked() string {
	if s.reason == "" || s.note == "" {
		return s.reason + s.note
	}
	return s.reason + "; " + s.note
}

func (s *supervisor) event(kind EventKind, g *generation, reason string) Event {
	s.mu.Lock()
	defer s.mu.Unlock()
	ev := Event{Kind: kind, Plugin: s.id, Version: s.version, Digest: s.file.Digest, Generation: s.number, Reason: reason}
	if g != nil {
		ev.Version, ev.Digest, ev.Generation = g.description.version, g.file.Digest, g.number
	}
	return ev
}

// Statuses is List without the search for new plugins. It never waits.
func (h *Host) Statuses() (list []*donav1.PluginStatus) {
	for _, s := range h.all() {
		list = append(list, s.status())
	}
	return list
}

// Available starts a plugin if necessary, without waiting, and returns nil if it accepts
// calls. Errors: ErrUnknown and ErrAway.
func (h *Host) Available(id ID) error {
	s, err := h.find(id)
	if err != nil {
		h.look()
		return err
	}
	g, _, err := s.tryAcquire()
	if g != nil {
		g.leave()
	}
	return err
}
