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
//
// It polls only while data waits for the peer. Otherwise it rests, and the kernel's keepalives decide.
type peerWatch struct {
	conn       net.Conn
	keepAlives int  // that the kernel sends before it gives up
	canRest    bool // the socket reports when the kernel has given up

	mu      sync.Mutex
	silence silence
	polled  time.Time
	timer   *time.Timer // nil once stopped
	writes  int         // in progress
	resting bool
	dead    bool
	notify  func() // may be nil
}

func watchPeer(conn net.Conn, timeout time.Duration) *peerWatch {
	timeout = cmp.Or(timeout, DefaultDeadPeerTimeout)
	keepAlive := keepAliveFor(timeout)
	w := &peerWatch{conn: conn, keepAlives: keepAlive.Count, silence: silence{interval: timeout / pollsPerTimeout}, polled: time.Now()}
	if !probePeer(conn, keepAlive) {
		return w
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	w.timer = time.AfterFunc(w.silence.interval, w.poll)
	if socket, ok := conn.(interface{ OnHangup(func()) }); ok {
		w.canRest = true
		socket.OnHangup(w.hungUp)
	}
	return w
}

// keepAliveFor returns the probes of an idle connection. Many fit into the timeout, so that losing
// some does no harm.
func keepAliveFor(timeout time.Duration) net.KeepAliveConfig {
	idle, interval := (timeout / 4).Round(time.Second), max((timeout/15).Round(time.Second), time.Second)
	return net.KeepAliveConfig{Enable: true, Idle: idle, Interval: interval, Count: int((timeout - idle) / interval)}
}

// onDeath sets a function to call once if the peer dies, for a relay that is blocked on its other side.
// The returned function removes it. If the peer has died by then, it has been called.
func (w *peerWatch) onDeath(notify func()) (remove func()) {
	notify = sync.OnceFunc(notify)
	if w.setNotify(notify) {
		go notify()
	}
	return func() {
		if w.setNotify(nil) {
			notify()
		}
	}
}

func (w *peerWatch) setNotify(notify func()) (dead bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.notify = notify
	return w.dead
}

// beginWrite and endWrite must enclose each write, because the kernel sends no keepalives while data waits.
func (w *peerWatch) beginWrite() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writes++
	if w.resting && w.timer != nil {
		w.resting, w.polled = false, time.Now()
		w.silence.resume(statusOf(w.conn))
		w.timer.Reset(w.silence.interval)
	}
}

func (w *peerWatch) endWrite() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.writes--
}

// hungUp runs on an event loop, before a read fails.
func (w *peerWatch) hungUp() {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.timer != nil {
		w.decide(w.timedOut(statusOf(w.conn)))
	}
}

// timedOut tells the kernel's giving up from a reset, after which the earlier data is still delivered.
func (w *peerWatch) timedOut(status socketStatus) bool {
	return status.closed && status.probes >= w.keepAlives
}

func (w *peerWatch) poll() {
	w.mu.Lock()
	defer w.mu.Unlock()
	previous := w.polled
	w.polled = time.Now()
	status := statusOf(w.conn)
	switch {
	case w.timer == nil:
	case status.closed:
		w.decide(w.timedOut(status))
	case w.canRest && status.delivered && w.writes == 0:
		w.resting = true
	case w.silence.observe(status, time.Since(previous)):
		w.decide(true)
	default:
		w.timer.Reset(w.silence.interval)
	}
}

// decide ends the connection if its peer is dead. The caller holds w.mu.
func (w *peerWatch) decide(dead bool) {
	if !dead || w.dead {
		return
	}
	w.dead = true
	notify := w.notify
	go func() {
		plain{w.conn}.discardOnClose()
		if notify != nil {
			notify()
		}
		_ = w.conn.Close()
	}()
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

// watched is a socket with its peerWatch.
type watched struct {
	plain
	peer *peerWatch
}

func (w watched) write(frame []byte) error {
	w.peer.beginWrite()
	defer w.peer.endWrite()
	return w.plain.write(frame)
}

func (w watched) closeWrite() error {
	w.peer.beginWrite()
	defer w.peer.endWrite()
	return w.plain.closeWrite()
}
