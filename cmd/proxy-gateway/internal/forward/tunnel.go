package forward

import (
	"cmp"
	"errors"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/fault"
)

const (
	idleChecks    = 4 // per idle timeout
	shortestCheck = time.Millisecond
)

// tunnel serves a CONNECT. It reports whether another request may follow, which is so
// only after an answer of the gateway's own. An established tunnel leaves this goroutine.
func (c *client) tunnel() bool {
	w, no := c.lead()
	if no != nil {
		return c.answer(no)
	}
	if w.lease != nil {
		w.connected()
	}
	c.status = 200
	c.s.Stats.Led[200].Add(1)
	c.w.Append(func(to []byte) []byte {
		if c.socks {
			return append(to, socksReply(replySucceeded)...)
		}
		return append(wire.AppendProxyID(append(to, "HTTP/1.1 200 Connection established\r\n"...), c.proxyID), "\r\n"...)
	})
	c.startTunnel(w)
	return false
}

// endTunnel reports a tunnel and releases its proxy.
func (c *client) endTunnel(w *way, class controlplanev1.ErrorClass) {
	_ = w.conn.Close()
	c.sent, c.problem = w.conn.written, tokens[cmp.Or(w.failed, class)]
	if w.failed != 0 || w.lease == nil { // a failure has been reported
		c.finish()
	} else {
		o := c.outcome(w, controlplanev1.Outcome_STAGE_TUNNEL, class, 0)
		o.Connect = w.handshake
		c.finishWith(&o, o.At)
	}
	c.done(w)
}

// startTunnel sends the pending response and hands the client and w over to a tunnel.
func (c *client) startTunnel(w *way) {
	t := &tunnel{c: c, w: w}
	t.pending, t.announced = c.q.Connect && w.lease != nil, c.proxyID
	t.up.inspect, t.down.inspect, t.down.hold = t.pending, t.pending, t.pending
	t.open.Store(2)
	c.s.Stats.Tunnels.Add(1)
	if c.w.Flush() != nil {
		c.close()
	}
	early := c.r.Buffered() // sent with the CONNECT
	c.q, c.p = wire.Request{Method: c.q.Method, Connect: c.q.Connect, Target: c.q.Target}, wire.Response{}
	if !t.pending {
		c.attempts = attempts{count: c.count} // a long tunnel must not retain its snapshot
	}
	if c.s.Limits.Total > 0 {
		t.total = time.AfterFunc(c.s.Limits.Total, c.close)
	}
	c.handed.Store(true)
	t.mu.Lock()
	t.idle = time.AfterFunc(t.interval(), t.checkIdle)
	t.mu.Unlock()
	if len(early) > 0 {
		c.s.Stats.Up.Add(int64(len(early)))
		if t.up.hold = t.fromClient(early, nil); !t.up.hold {
			if _, err := w.conn.Write(early); err != nil {
				_ = w.conn.Close() // the pumps end the tunnel
			}
		}
	}
	c.r.Release()
	c.w.Release()
	t.up.start(t, c.conn, w.conn, &c.s.Stats.Up)
	t.down.start(t, w.conn, c.conn, &c.s.Stats.Down)
}

// tunnel copies both ways between two connections until both directions have ended, or
// one of them is broken or both are idle; then both connections are closed. It ends the
// client and the way it was made of.
type tunnel struct {
	c     *client
	w     *way
	total *time.Timer // nil = no limit

	up, down pump
	open     atomic.Int32 // directions
	failed   atomic.Int32 // the first error that is the upstream's, by its class

	mu    sync.Mutex
	idle  *time.Timer
	quiet int  // consecutive idle checks without traffic
	half  bool // one direction has ended
	opening
}

func (t *tunnel) interval() time.Duration {
	limit := t.c.s.Limits.Idle
	if t.half {
		limit = min(limit, t.c.s.Limits.HalfClose)
	}
	return max(limit/idleChecks, shortestCheck)
}

func (t *tunnel) checkIdle() {
	t.mu.Lock()
	if !t.timed {
		t.quiet++
	}
	t.checkReply()
	if up, down := t.up.active(), t.down.active(); up || down {
		t.quiet = 0
	}
	expired := t.quiet >= idleChecks
	if !expired && t.open.Load() > 0 {
		t.idle.Reset(t.interval())
	}
	if t.mu.Unlock(); expired {
		t.c.close()
	}
}

// halfClose records EOF in one direction, and reports whether it is the first.
func (t *tunnel) halfClose() bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.half {
		return false
	}
	t.half, t.quiet = true, 0
	t.idle.Reset(t.interval())
	return true
}

// ended ends a direction, and with the second one the tunnel.
func (t *tunnel) ended(upstreams bool, err error) {
	if err != nil {
		if upstreams && !errors.Is(err, net.ErrClosed) {
			t.failed.CompareAndSwap(0, int32(fault.Class(err)))
		}
		t.c.close()
	}
	if t.open.Add(-1) > 0 {
		return
	}
	t.mu.Lock()
	if t.pending {
		t.conclude(false)
	}
	t.mu.Unlock()
	if t.idle.Stop(); t.total != nil {
		t.total.Stop()
	}
	t.c.endTunnel(t.w, controlplanev1.ErrorClass(t.failed.Load()))
	t.c.s.Stats.Tunnels.Add(-1)
	t.c.end()
}
