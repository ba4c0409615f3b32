package client

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/client/hosts"
	"github.com/dodona-project/dodona/internal/client/link"
)

const (
	// hostFirst is how long a starting watch waits for a host before it uses the disk cache.
	hostFirst = 2 * time.Second
	// probeAfter is how long it waits for one host before it calls all the others too. That covers
	// a connection between regions, and leaves the others most of hostFirst.
	probeAfter = 500 * time.Millisecond
)

// startup decides what a watch begins with. The disk cache, and the response of a host without a
// store, may have rules that were withdrawn since, so they apply only if no host has anything better.
type startup struct {
	client   *Client
	follower follower
	ended    context.Context
	cancel   context.CancelFunc

	sync.Mutex // held while a response or the cache is applied beside the watch
	trying     *host
	winner     *host            // whose probe ended the startup
	failed     map[*host]bool   // they refused the connection, or have no store
	stale      map[*host]func() // the responses of those without a store
}

// startWatch runs f until ctx ends. It must be called by one of the client's goroutines.
func (c *Client) startWatch(ctx context.Context, f follower) {
	s := &startup{client: c, follower: f, trying: c.next(hosts.None), failed: map[*host]bool{}, stale: map[*host]func(){}}
	s.ended, s.cancel = context.WithCancel(ctx)
	defer s.cancel()
	first, abandon := context.WithCancel(ctx)
	defer abandon()
	if c.cache.enabled() && !c.responded.Load() {
		s.skipMissed()
	}
	h := s.trying
	c.work.Go(func() { s.wait(abandon) })
	follow(first, s, h)
	if ctx.Err() == nil {
		follow(ctx, s, s.winner)
	}
}

// skipMissed counts the hosts that an earlier watch has waited for in vain as failed. Otherwise each
// watch that follows another, as a service's does the ingress rules, would add hostFirst to the start.
func (s *startup) skipMissed() {
	s.Lock()
	defer s.Unlock()
	for _, h := range s.client.hosts {
		if h.missed.Load() {
			s.hostFailed(h, link.ErrAway)
		} else if s.trying.missed.Load() {
			s.trying = h
		}
	}
}

func (s *startup) wait(abandon func()) {
	probe, limit := time.NewTimer(probeAfter), time.NewTimer(hostFirst)
	defer probe.Stop()
	defer limit.Stop()
	for {
		select {
		case <-s.ended.Done():
			return
		case <-probe.C:
			s.probeOthers(abandon)
		case <-limit.C:
			s.Lock()
			s.giveUp()
			s.Unlock()
		}
	}
}

func (s *startup) probeOthers(abandon func()) {
	s.Lock()
	defer s.Unlock()
	if !s.client.cache.enabled() && len(s.stale) == 0 {
		return // nothing outdated can apply, so the watch can try one host after another
	}
	for _, h := range s.client.hosts {
		if h != s.trying {
			s.client.work.Go(func() { s.probe(h, abandon) })
		}
	}
}

func (s *startup) probe(h *host, abandon func()) {
	a := &attempt{start: s, host: h}
	err := a.run(s.ended)
	if isDenial(err) {
		a.response = func() { s.follower.streamEnded(a, err) }
	}
	s.Lock()
	defer s.Unlock()
	switch {
	case s.ended.Err() != nil:
	case a.response == nil:
		s.hostFailed(h, err)
	default:
		s.client.note(h, nil)
		s.client.health.Prefer(h.place)
		s.winner = h
		s.cancel()
		abandon()
		a.response()
	}
}

// try records the host of the watch's next attempt.
func (s *startup) try(h *host) {
	s.Lock()
	defer s.Unlock()
	s.trying = h
}

// end is called when a host has responded. It waits for anything that is being applied.
func (s *startup) end() {
	s.Lock()
	defer s.Unlock()
	s.client.responded.Store(true)
	s.cancel()
}

// postpone keeps the response of a host without a store, unless the startup has ended.
func (s *startup) postpone(h *host, apply func()) (postponed bool) {
	s.Lock()
	defer s.Unlock()
	h.missed.Store(false)
	if postponed = s.ended.Err() == nil; postponed {
		s.stale[h] = apply
	}
	return postponed
}

// hostFailed is called, with the lock held, with the error that has ended an attempt on h.
func (s *startup) hostFailed(h *host, err error) {
	if errors.Is(err, link.ErrAway) || errors.Is(err, errNoStore) {
		s.failed[h] = true
	}
	if len(s.failed) == len(s.client.hosts) {
		s.giveUp()
	}
}

// giveUp is called with the lock held.
func (s *startup) giveUp() {
	if s.ended.Err() != nil {
		return
	}
	s.cancel()
	for _, h := range s.client.hosts {
		h.missed.Store(s.stale[h] == nil)
	}
	s.follower.startFromDisk(func() {
		for _, apply := range s.stale {
			apply()
		}
	})
}
