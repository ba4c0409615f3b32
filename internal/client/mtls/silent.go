package mtls

import (
	"maps"
	"sync"
	"time"
)

// silentCallers are the certificates of a server's callers that are cut off from the hosts. The zero
// value is empty, and safe for concurrent use.
type silentCallers struct {
	mu      sync.Mutex
	removed map[string]time.Time // by fingerprint; zero while the hosts list it
}

// use keeps a certificate for a while after the hosts have stopped listing it. Its endpoint may share
// it with one that has not renewed yet, and a host that has just started lists none.
func (s *silentCallers) use(fingerprints [][]byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.removed == nil {
		s.removed = map[string]time.Time{}
	}
	now := wallNow()
	for fingerprint, removed := range s.removed {
		if removed.IsZero() {
			s.removed[fingerprint] = now
		}
	}
	maps.DeleteFunc(s.removed, func(_ string, removed time.Time) bool { return now.Sub(removed) >= afterOutage })
	for _, fingerprint := range fingerprints {
		s.removed[string(fingerprint)] = time.Time{}
	}
}

func (s *silentCallers) has(fingerprint []byte) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	removed, known := s.removed[string(fingerprint)]
	return known && (removed.IsZero() || wallNow().Sub(removed) < afterOutage)
}

// Revokes reports whether the gate's list has a certificate as revoked.
func (g *Gate) Revokes(peer *Peer) bool {
	list := g.list.Load()
	return list != nil && list.revokes(peer)
}

func (g *Gate) grace() Grace {
	return Grace{Contact: g.Contact, IsSilent: g.silent.has, Revokes: g.Revokes}
}
