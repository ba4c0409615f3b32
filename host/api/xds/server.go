// Package xds serves service snapshots to stock gRPC clients over state-of-the-world ADS,
// and converts their load reports to call outcomes. Package api authorizes the streams.
//
// A snapshot version is translated and encoded once for all clients. Only eligible
// endpoints are ever sent, and a rule that xDS cannot express selects no traffic.
package xds

import (
	"sync"
	"sync/atomic"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// Server holds the state that a host's ADS streams share. The zero value is ready to use.
type Server struct {
	subscriptions atomic.Uint64

	mu       sync.Mutex
	services map[string]*watchedService
	callers  map[Caller]*callerState
}

// Caller is an identity that has received a service's configuration.
type Caller struct{ Service, Actor string }

type callerState struct {
	clients int
	joins   uint64
}

type watchedService struct {
	clients int // guarded by Server.mu

	mu     sync.Mutex
	newest map[string]*config // by the callers' boundary
}

// config returns the translation of s or of a newer snapshot.
func (w *watchedService) config(s *donav1.ConfigSnapshot) *config {
	w.mu.Lock()
	defer w.mu.Unlock()
	boundary := s.GetBoundaries().GetCaller()
	if c := w.newest[boundary]; c == nil || c.version < s.Version {
		w.newest[boundary] = translate(s)
	}
	return w.newest[boundary]
}

// join adds a client. first is true if the caller is not being recorded yet.
func (s *Server) join(c Caller) (w *watchedService, first bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.services == nil {
		s.services, s.callers = map[string]*watchedService{}, map[Caller]*callerState{}
	}
	if s.services[c.Service] == nil {
		s.services[c.Service] = &watchedService{newest: map[string]*config{}}
	}
	if first = s.callers[c] == nil; first {
		s.callers[c] = &callerState{}
	}
	s.services[c.Service].clients++
	s.callers[c].clients++
	s.callers[c].joins++
	return s.services[c.Service], first
}

func (s *Server) leave(c Caller) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.callers[c].clients--
	if s.services[c.Service].clients--; s.services[c.Service].clients == 0 {
		delete(s.services, c.Service)
	}
}

// Clients counts the authorized clients of a service.
func (s *Server) Clients(service string) int {
	s.mu.Lock()
	defer s.mu.Unlock()
	if w := s.services[service]; w != nil {
		return w.clients
	}
	return 0
}

// RecordCallers passes record the actors, by service, that have been connected at any
// time since it last succeeded. Calls must not overlap.
func (s *Server) RecordCallers(record func(actors map[string][]string) error) error {
	actors, departed := map[string][]string{}, map[Caller]callerState{}
	s.mu.Lock()
	for c, state := range s.callers {
		actors[c.Service] = append(actors[c.Service], c.Actor)
		if state.clients == 0 {
			departed[c] = *state
		}
	}
	s.mu.Unlock()
	if err := record(actors); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for c, state := range departed {
		if *s.callers[c] == state {
			delete(s.callers, c)
		}
	}
	return nil
}
