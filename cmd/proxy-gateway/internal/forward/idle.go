package forward

import (
	"maps"
	"sync"
	"time"

	"github.com/dodona-project/dodona/sdk/worker/target"
)

// idle keeps upstream connections between two requests. A proxy's connections are told
// apart by the version of the credential they were made with, and tunnels by where they
// lead. The one that was used last is used first.
type idle struct {
	most    int
	keep    time.Duration
	current func(proxyID string, version uint32) bool

	mu      sync.Mutex
	conns   map[place]*bucket
	perID   map[string]int
	closed  bool
	sweeper *time.Timer // nil while nothing is kept
}

// place is what connections of are alike.
type place struct {
	proxyID string
	version uint32
	to      target.Target // of a tunnel
}

// Some proxies, such as tinyproxy, close after every response without announcing it.
const (
	// closeGrace is how long a connection must have stayed open before it carries a request
	// that cannot be replayed, unless its peer is known to keep connections.
	closeGrace = 100 * time.Millisecond
	// maxEarlyCloses in a row stop pooling until the bucket expires.
	maxEarlyCloses = 3
)

// maxBuckets limits the empty buckets, because a crawl through tunnels has one for each site.
const maxBuckets = 8192

// bucket holds the connections of one place, and what is known about its peer.
type bucket struct {
	list   []resting
	used   time.Time
	proven bool // the last reuse succeeded
	closes int
}

type resting struct {
	*stream
	since time.Time
}

func (p *idle) init(most int, keep time.Duration, current func(string, uint32) bool) {
	p.most, p.keep, p.current = most, keep, current
	p.conns, p.perID = map[place]*bucket{}, map[string]int{}
}

// take returns a pooled connection that is still open, or nil.
func (p *idle) take(at place, replayable bool, now time.Time) *stream {
	for {
		p.mu.Lock()
		b := p.conns[at]
		if b == nil || len(b.list) == 0 {
			p.mu.Unlock()
			return nil
		}
		last, proven := b.list[len(b.list)-1], b.proven
		p.drop(at, b, len(b.list)-1)
		if len(b.list) == 0 && len(p.conns) > maxBuckets {
			delete(p.conns, at)
		}
		p.mu.Unlock()
		age := now.Sub(last.since)
		open := replayable || proven || age >= closeGrace || last.staysQuiet(last.since.Add(closeGrace))
		if open && age < p.keep && last.quiet() {
			return last.stream
		}
		if _ = last.Close(); age < closeGrace && !proven {
			p.closedEarly(at)
		}
	}
}

// closedEarly records that the peer closed a connection that it had announced to keep.
func (p *idle) closedEarly(at place) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if b := p.conns[at]; b != nil {
		b.closes++
		b.proven = false
	}
}

// drop truncates a bucket to n connections.
func (p *idle) drop(at place, b *bucket, n int) {
	p.perID[at.proxyID] -= len(b.list) - n
	clear(b.list[n:])
	b.list = b.list[:n]
}

// put keeps a connection, or closes it when there is no use for it. reused reports that it
// has served more than one request.
func (p *idle) put(at place, s *stream, reused bool, now time.Time) {
	p.mu.Lock()
	b := p.conns[at]
	// Asked under the lock, so that a change of routes either is seen here or sees this.
	if p.closed || p.perID[at.proxyID] >= p.most || !p.current(at.proxyID, at.version) || b != nil && !reused && b.closes >= maxEarlyCloses {
		p.mu.Unlock()
		_ = s.Close()
		return
	}
	if b == nil {
		b = &bucket{}
		p.conns[at] = b
	}
	if reused {
		b.proven, b.closes = true, 0
	}
	b.list, b.used = append(b.list, resting{s, now}), now
	p.perID[at.proxyID]++
	if p.sweeper == nil {
		p.sweeper = time.AfterFunc(p.keep, p.sweep)
	}
	p.mu.Unlock()
}

// retain closes the connections that are of no use since the routes changed.
func (p *idle) retain() {
	p.remove(func(at place, _ resting) bool { return !p.current(at.proxyID, at.version) })
}

func (p *idle) sweep() {
	p.remove(func(_ place, r resting) bool { return time.Since(r.since) >= p.keep })
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.conns) == 0 || p.closed {
		p.sweeper = nil
		return
	}
	p.sweeper.Reset(p.keep / 2)
}

func (p *idle) remove(which func(place, resting) bool) {
	var gone []*stream
	p.mu.Lock()
	for at, b := range p.conns {
		left := b.list[:0]
		for _, r := range b.list {
			if which(at, r) {
				gone = append(gone, r.stream)
			} else {
				left = append(left, r)
			}
		}
		p.drop(at, b, len(left))
		if len(left) == 0 && (time.Since(b.used) >= p.keep || len(p.conns) > maxBuckets) {
			delete(p.conns, at)
		}
	}
	maps.DeleteFunc(p.perID, func(_ string, n int) bool { return n == 0 })
	p.mu.Unlock()
	for _, s := range gone {
		_ = s.Close()
	}
}

func (p *idle) close() {
	p.mu.Lock()
	p.closed = true
	if p.sweeper != nil {
		p.sweeper.Stop()
	}
	p.mu.Unlock()
	p.remove(func(place, resting) bool { return true })
}
