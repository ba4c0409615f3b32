package client

import (
	"maps"
	"sync"
	"time"

	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// Without mTLS, a caller cannot tell a silent endpoint from another program that has taken its address.
// So it gives up on one to which it has long failed to connect, whether or not it reaches a host. That
// lasts until the endpoint registers again, or the hosts find that other callers never lost it.

const (
	giveUpAfter = time.Minute
	// A longer pause between two attempts is idle time, in which the endpoint may have worked.
	maxAttemptGap = 30 * time.Second
	// ConfirmEvery is how often a caller reports that it still reaches a silent endpoint.
	ConfirmEvery = 5 * time.Second
)

// A silence is one endpoint's absence from the hosts. since changes when they vouch for it again.
type silence struct {
	id    string
	since int64
}

// silentAttempts has the attempts to connect during one silence.
type silentAttempts struct {
	firstFailure, lastFailure time.Time // since the latest success
	confirmed                 time.Time
	gaveUp                    bool
}

// silentFailures tracks the connections to a service's silent plaintext endpoints.
type silentFailures struct {
	service *Service

	mu       sync.Mutex
	attempts map[silence]silentAttempts
}

func (f *silentFailures) state() state {
	if st := f.service.current.Load(); st != nil {
		return state{silent: st.silent, stale: st.stale}
	}
	return state{stale: true}
}

func (f *silentFailures) silenceOf(e decide.Endpoint) (_ silence, tracked bool) {
	since := f.state().silent[e.ID]
	return silence{e.ID, since}, since != 0 && !e.MTLS
}

// failed records an attempt that did not connect, and reports whether the caller has given up.
func (f *silentFailures) failed(e decide.Endpoint) (gaveUp bool) {
	key, tracked := f.silenceOf(e)
	if !tracked {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	a, now := f.attempts[key], time.Now()
	if now.Sub(a.lastFailure) > maxAttemptGap {
		a.firstFailure = now
	}
	a.lastFailure = now
	if !a.gaveUp && now.Sub(a.firstFailure) >= giveUpAfter {
		a.gaveUp = true
		f.service.client.opts.Log.Warn("giving up on a silent endpoint after a minute of failed connections",
			"service", f.service.name, "endpoint", e.ID, "address", e.Address)
		f.report(key)
	}
	f.attempts[key] = a
	return a.gaveUp
}

// connected records that an endpoint's address responds.
func (f *silentFailures) connected(e decide.Endpoint) {
	key, tracked := f.silenceOf(e)
	if !tracked {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	a := f.attempts[key]
	a.lastFailure = time.Time{}
	isDue := time.Since(a.confirmed) >= ConfirmEvery && !f.state().stale
	if isDue && !a.gaveUp {
		a.confirmed = time.Now()
		f.service.client.reporter.Reachable(f.service.name, e.ID)
	}
	f.attempts[key] = a
}

func (f *silentFailures) gaveUp(e decide.Endpoint) bool {
	key, tracked := f.silenceOf(e)
	if !tracked {
		return false
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.attempts[key].gaveUp
}

// follow forgets the silences that have ended, and repeats the reports that the hosts have not acted on.
func (f *silentFailures) follow() {
	f.mu.Lock()
	defer f.mu.Unlock()
	st := f.state()
	maps.DeleteFunc(f.attempts, func(key silence, _ silentAttempts) bool { return st.silent[key.id] != key.since })
	for key, a := range f.attempts {
		if a.gaveUp {
			f.report(key)
		}
	}
}

func (f *silentFailures) report(key silence) {
	if !f.state().stale { // by the time that a host is back, the endpoint may have returned
		f.service.client.reporter.Unreachable(f.service.name, key.id)
	}
}

// IsGivenUp reports whether another program may have the endpoint's address. Only a TCP service's
// primary is still picked then.
func (p *Pick) IsGivenUp() bool { return p.service.silence.gaveUp(p.Endpoint) }

// ConfirmConnection records that a connection to an endpoint has opened, or is still open. It reports
// whether that matters, because the endpoint is silent and has no mTLS.
func (s *Service) ConfirmConnection(e decide.Endpoint) bool {
	s.silence.connected(e)
	_, tracked := s.silence.silenceOf(e)
	return tracked
}
