package mtls

import (
	"fmt"
	"math"
	"sync"
	"time"
)

const (
	// peopleRepeat is how long one stream's heartbeats repeat an access. No heartbeat is acknowledged,
	// and a stream that lasts this long has not lost its host.
	peopleRepeat = time.Minute
	maxPeople    = 32 // in one heartbeat
)

// Heartbeats carry the people that a gate has admitted to a host.
type Heartbeats interface {
	Running() bool // an endpoint is registered, or trying to be
	SendSoon()
}

// admit authorizes a call, and records it if it is a person's.
func (g *Gate) admit(peer *Peer) error {
	if err := g.authorize(peer); err != nil || peer.person == "" {
		return err
	}
	if g.Heartbeats == nil || !g.Heartbeats.Running() {
		return fmt.Errorf("this server of %s registers no endpoint, so it cannot have a person's access audited", g.Service)
	}
	if g.people.note(peer.person) {
		g.Heartbeats.SendSoon()
	}
	return nil
}

// admittedPeople has the latest access of each person, until it has reached a host's audit log. The
// sharing rule limits its size. The zero value is empty, and safe for concurrent use.
type admittedPeople struct {
	mu     sync.Mutex
	latest map[string]*access
}

type access struct {
	at   time.Time
	sent time.Time // when the current stream first carried it; zero = not yet
}

// note reports whether the person has had no recent access.
func (a *admittedPeople) note(person string) (isNew bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.latest == nil {
		a.latest = map[string]*access{}
	}
	isNew = a.latest[person] == nil
	a.latest[person] = &access{at: time.Now()}
	return isNew
}

// AdmittedPeople returns the people for a heartbeat, each with the milliseconds since their latest
// call or open connection. newStream says that earlier heartbeats may have been lost.
func (g *Gate) AdmittedPeople(newStream bool) map[string]uint32 {
	a := &g.people
	a.mu.Lock()
	defer a.mu.Unlock()
	if len(a.latest) == 0 {
		return nil
	}
	now, connected := time.Now(), g.connectedPeople()
	ages := map[string]uint32{}
	for person, last := range a.latest { // in random order, so that each gets its turn
		if connected[person] {
			last.at = now
		}
		if connected[person] || newStream {
			last.sent = time.Time{}
		}
		if !last.sent.IsZero() && now.Sub(last.sent) > peopleRepeat {
			delete(a.latest, person)
			continue
		}
		if len(ages) == maxPeople {
			continue
		}
		ages[person] = uint32(min(now.Sub(last.at).Milliseconds(), math.MaxUint32))
		if last.sent.IsZero() {
			last.sent = now
		}
	}
	return ages
}

// connectedPeople omits those whose calls would be rejected.
func (g *Gate) connectedPeople() map[string]bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	connected := map[string]bool{}
	for _, peer := range g.conns {
		if peer.person != "" && g.authorize(peer) == nil {
			connected[peer.person] = true
		}
	}
	return connected
}
