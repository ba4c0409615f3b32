package proxy

import (
	"crypto/tls"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/mtls"
)

const (
	// minIdle protects a connection that is still flushing a response, or is between two
	// requests of one page.
	minIdle      = 250 * time.Millisecond
	evictionWait = time.Second // for a new connection to send data and get a slot
	maxWaiting   = 256         // new connections beyond the limit
	evictionScan = 1024        // connections that are compared for one eviction
)

var epoch = time.Now()

// markIdle records whether c, which may be nil, is between requests.
func (c *clientConn) markIdle(idle bool) {
	if c != nil && idle {
		c.idleSince.Store(int64(time.Since(epoch)))
	} else if c != nil {
		c.idleSince.Store(0)
	}
}

// trackIdle is the ConnState hook for the connections that net/http serves.
func trackIdle(conn net.Conn, state http.ConnState) { clientOf(conn).markIdle(state == http.StateIdle) }

func clientOf(conn net.Conn) *clientConn {
	switch c := conn.(type) {
	case *tls.Conn:
		return clientOf(c.NetConn())
	case *replayConn:
		return clientOf(c.Conn)
	case *mtls.Conn:
		return clientOf(c.Conn)
	case replayTLSConn:
		return clientOf(c.Conn)
	}
	client, _ := conn.(*clientConn)
	return client
}

// connSet holds the open client connections. Requests never take its lock.
type connSet struct {
	mu        sync.Mutex
	conns     map[*clientConn]struct{}
	fruitless time.Time // the last scan that found no idle connection
}

func (s *connSet) add(c *clientConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.conns == nil {
		s.conns = map[*clientConn]struct{}{}
	}
	s.conns[c] = struct{}{}
}

func (s *connSet) remove(c *clientConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.conns, c)
}

// takeIdlest removes and returns the connection that has been idle longest, or nil.
func (s *connSet) takeIdlest() (idlest *clientConn) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if time.Since(s.fruitless) < time.Millisecond { // limits the cost of an overload
		return nil
	}
	earliest, scanned := int64(time.Since(epoch)-minIdle), 0
	for c := range s.conns {
		if since := c.idleSince.Load(); since != 0 && since < earliest {
			idlest, earliest = c, since
		}
		if scanned++; scanned == evictionScan {
			break
		}
	}
	if delete(s.conns, idlest); idlest == nil {
		s.fruitless = time.Now()
	}
	return idlest
}

// closeIdle closes every connection that is between requests.
func (s *connSet) closeIdle() {
	s.mu.Lock()
	conns := slices.Collect(maps.Keys(s.conns))
	s.mu.Unlock()
	for _, c := range conns {
		if c.idleSince.Load() != 0 {
			_ = c.Close()
		}
	}
}

func (l *listener) takeSlot() bool {
	select {
	case l.slots <- struct{}{}:
		return true
	default:
		return false
	}
}

// displace gets a slot for a connection beyond the limit by closing an idle one. A connection
// that sends nothing displaces no other.
func (l *listener) displace(conn net.Conn) (admitted bool) {
	defer l.waiting.Add(-1)
	if l.waiting.Add(1) > maxWaiting {
		return false
	}
	peeker, canPeek := conn.(hop.QuietConn)
	await(time.Now().Add(evictionWait), func() bool {
		if admitted = l.takeSlot(); admitted || canPeek && peeker.Quiet() {
			return admitted
		}
		if idlest := l.server.open.takeIdlest(); idlest != nil {
			_ = idlest.Close()
			admitted = l.takeSlot()
		}
		return admitted
	})
	return admitted
}
