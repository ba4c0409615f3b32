package endpoint

import (
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/hop"
)

const (
	maxIdle    = 1024        // connections per endpoint
	sweepDelay = time.Second // lets one sweep cover many events
)

var epoch = time.Now()

func init() {
	Transports = func(idleTimeout time.Duration) http.RoundTripper {
		return &transport{idleTimeout: idleTimeout, idle: map[string][]*conn{}}
	}
}

// transport pools connections by address, and uses the most recent one first.
type transport struct {
	idleTimeout time.Duration   // 0 = no reuse
	handshaker  *hop.Handshaker // nil = plaintext
	dialer      hop.DialFunc    // nil = that of package net

	mu     sync.Mutex
	idle   map[string][]*conn
	expiry *time.Timer // for the oldest idle connection; nil until there has been one

	sweepDue atomic.Bool
}

var (
	_ hop.TLSPool     = (*transport)(nil)
	_ hop.DialingPool = (*transport)(nil)
)

// UseDialer implements hop.DialingPool.
func (t *transport) UseDialer(dial hop.DialFunc) { t.dialer = dial }

// UseTLS implements hop.TLSPool.
func (t *transport) UseTLS(h *hop.Handshaker) { t.handshaker = h }

// take returns an idle connection that is still open, or nil. Unless the request can be
// replayed, it spends a system call to be sure.
func (t *transport) take(address string, replayable bool) *conn {
	for {
		t.mu.Lock()
		list := t.idle[address]
		if len(list) == 0 {
			t.mu.Unlock()
			return nil
		}
		last := len(list) - 1
		c := list[last]
		list[last], t.idle[address] = nil, list[:last]
		t.mu.Unlock()
		if !t.expired(c) && c.usable(!replayable) {
			return c
		}
		c.closeIdle()
	}
}

func (t *transport) expired(c *conn) bool { return time.Since(epoch)-c.idleSince >= t.idleTimeout }

func (t *transport) put(c *conn) {
	c.idleSince = time.Since(epoch)
	t.mu.Lock()
	defer t.mu.Unlock()
	list := t.idle[c.address]
	if len(list) >= maxIdle {
		c.closeIdle()
		return
	}
	t.idle[c.address] = append(list, c)
	t.sweepSoon()
}

// sweepSoon is called when a connection becomes idle or is closed at either end. It takes no lock.
func (t *transport) sweepSoon() {
	if !t.sweepDue.Load() && !t.sweepDue.Swap(true) {
		time.AfterFunc(sweepDelay, t.sweep)
	}
}

func (t *transport) sweep() {
	t.sweepDue.Store(false)
	t.closeIdle(t.expired)
}

// CloseIdleConnections closes the connections that are not in use.
func (t *transport) CloseIdleConnections() { t.closeIdle(func(*conn) bool { return true }) }

// closeIdle closes the selected connections, and those that the endpoint has closed.
func (t *transport) closeIdle(selected func(*conn) bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	now := time.Since(epoch)
	oldest := now
	for address, list := range t.idle {
		t.idle[address] = slices.DeleteFunc(list, func(c *conn) bool {
			unusable := selected(c) || !c.usable(false)
			if unusable {
				c.closeIdle()
			}
			return unusable
		})
		if len(t.idle[address]) == 0 {
			delete(t.idle, address)
		} else {
			oldest = min(oldest, t.idle[address][0].idleSince)
		}
	}
	if t.expiry != nil {
		t.expiry.Stop()
	}
	if len(t.idle) > 0 {
		t.expiry = time.AfterFunc(max(t.idleTimeout-(now-oldest), sweepDelay), t.sweep)
	}
}
