package tunnel

import (
	"cmp"
	"errors"
	"net"
	"sync"
	"time"
)

// The limits of Config.DeadPeerTimeout. Keepalives are set in whole seconds, and the kernel itself
// gives up on unacknowledged data after about 15 minutes.
const (
	MinDeadPeerTimeout     = 3 * time.Second
	DefaultDeadPeerTimeout = 15 * time.Second
	MaxDeadPeerTimeout     = 10 * time.Minute
)

// pollsPerTimeout sets the precision of the timeout. Counting polls instead of time keeps a pause of
// this machine from looking like the peer's silence.
const pollsPerTimeout = 10

var errDeadPeer = errors.New("the other machine has not responded within --dead-peer-timeout")

// A peerWatch closes a socket whose peer has died. The applications cannot notice that, because
// their own connections end on this machine.
//
// It only reads the kernel's counters, so it adds nothing to the protocol or to a transfer.
// TCP_USER_TIMEOUT, or a ping behind unread data, would also end the connection of a live peer
// that does not read.
type peerWatch struct {
	conn net.Conn

	mu      sync.Mutex
	silence silence
	polled  time.Time
	timer   *time.Timer // nil once stopped
	dead    bool
	notify  func() // may be nil
}

func watchPeer(conn net.Conn, timeout time.Duration) *peerWatch {
	timeout = cmp.Or(timeout, DefaultDeadPeerTimeout)
	w := &peerWatch{conn: conn, silence: silence{interval: timeout / pollsPerTimeout}, polled: time.Now()}
	if !probePeer(conn, timeout) {
		return w
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(w.silence.interval, w.poll)
	return w
}

// keepAliveFor returns the times of the probes of an idle connection. Many fit into the timeout, so
// that losing some does no harm.
func keepAliveFor(timeout time.Duration) (idle, interval time.Duration) {
	return (timeout / 4).Round(time.Second), max((timeout / 15).Round(time.Second), time.Second)
}

// onDeath sets a function to call if the peer dies, for a relay that is blocked on its other side.
// The returned function removes it.
func (w *peerWatch) onDeath(notify func()) (remove func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notify = notify
	if w.dead && notify != nil {
		go notify()
	}
	return func() { w.onDeath(nil) }
}

func (w *peerWatch) poll() {
	dead, notify := w.inspect()
	if !dead {
		return
	}
	plain{w.conn}.discardOnClose()
	if notify != nil {
		notify()
	}
	_ = w.conn.Close()
}

func (w *peerWatch) inspect() (dead bool, notify func()) {
	w.mu.Lock()
	defer w.mu.Unlock()
	previous := w.polled
	w.polled = time.Now()
	status := statusOf(w.conn)
	if w.timer == nil || status.closed { // after a reset, the data that arrived before it is still delivered
		return false, nil
	}
	w.dead = w.silence.observe(status, time.Since(previous))
	if !w.dead {
		w.timer.Reset(w.silence.interval)
	}
	return w.dead, w.notify
}

// stop must be called before the socket is closed.
func (w *peerWatch) stop() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.timer.Stop()
		w.timer = nil
		restoreBackoff(w.conn)
	}
}
