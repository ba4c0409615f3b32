package forward

import (
	"errors"
	"net"
	"net/http"
	"os"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	headers          = controlplanev1.Outcome_STAGE_RESPONSE_HEADERS
	maxInformational = 32 // 1xx answers before the one that counts
)

// errBug is the error of a body whose goroutine did not end as it should.
var errBug = errors.New("panic while copying the body")

// upload is the request's body on its way.
type upload struct {
	whole  atomic.Bool   // it was read to its end
	at     atomic.Int64  // when, in nanoseconds since 1970, if there is a goroutine for it
	done   chan struct{} // nil = there is no goroutine for it
	err    error         // of the copy, once done is closed
	ours   bool          // it was given up
	failed atomic.Bool   // the client did not send it
}

// buffered stands for every body that is sent together with its head. It is read-only.
var buffered = func() *upload {
	u := &upload{}
	u.whole.Store(true)
	return u
}()

// recent reports whether the body is still on its way, or arrived so short a time ago.
func (u *upload) recent(limit time.Duration) bool {
	if u.done == nil {
		return false
	}
	if u.whole.Load() {
		return time.Since(time.Unix(0, u.at.Load())) < limit
	}
	select {
	case <-u.done:
		return false // it will not arrive
	default:
		return true
	}
}

// finish waits until the body's goroutine has ended. An upstream that answered and does not
// take the last of the body has a moment to do so.
func (u *upload) finish(conn net.Conn) {
	timer := time.AfterFunc(lingerLimit, func() { _ = conn.Close() })
	<-u.done
	timer.Stop()
}

// exchange sends the request, and the response back. It reports whether the client's
// connection can be used for another request.
func (c *client) exchange() bool {
	c.replayable = c.q.Idempotent() && c.bodyBuffered()
	w, no := c.lead()
	if no != nil {
		return c.answer(no)
	}
	r := &c.response
	defer func() {
		if r.Release(); w != nil {
			c.done(w)
		}
	}()
	var up *upload
	for {
		var next *way
		if up, no, next = c.attempt(w, r); next == nil {
			break
		}
		_ = w.conn.Close()
		c.done(w)
		w = next
		c.use(w.conn.Conn)
	}
	if up == buffered {
		c.r.Discard(int(c.q.Length))
	}
	var last ending
	if no == nil {
		c.status, c.p.ProxyID, c.refused = c.p.Status, c.proxyID, c.isRefusal(c.p.Status)
		c.s.Stats.Led[min(c.status, 599)].Add(1)
		if c.status == http.StatusSwitchingProtocols {
			c.w.Append(func(to []byte) []byte { return append(c.p.Append(to, 1, false), r.Buffered()...) })
			c.startTunnel(w)
			w = nil // the tunnel owns it
			return false
		}
		last = c.relay(w, r, up)
	}
	if up.done != nil {
		if !up.whole.Load() || no != nil {
			c.conn.abort() // the client's body is of no use any more
		}
		if no != nil || !up.whole.Load() {
			_ = w.conn.Close()
		}
		up.finish(w.conn)
	}
	c.sent = w.conn.written
	reusable := no == nil && !last.broken && up.whole.Load() && (up.done == nil || up.err == nil) &&
		c.p.Persistent() && len(r.Buffered()) == 0 && w.lease != nil && w.lease.Reusable()
	now := w.began.Add(time.Since(w.began)) // time.Now reads two clocks
	if reusable {
		c.use(nil)
		c.s.idle.put(w.at, w.conn, w.reused, now)
	} else {
		_ = w.conn.Close()
	}
	c.done(w) // what follows is between the client and us
	if no != nil {
		if fixed := c.blame(up); fixed != nil {
			no = fixed
		}
		return c.answer(no)
	}
	c.finishWith(nil, now)
	switch {
	case last.broken:
		c.conn.reset()
		return false
	case last.close:
		c.conn.linger()
		return false
	}
	return true
}

// blame is the answer when it was the client that did not send its body: nil when it did.
func (c *client) blame(up *upload) *refusal {
	var broken *wire.Broken
	if up.done == nil || up.ours || !errors.As(up.err, &broken) || broken.Writing {
		return nil
	}
	var malformed *wire.Malformed
	switch {
	case errors.As(up.err, &malformed):
		return &refusal{status: http.StatusBadRequest, token: "http_request_error", why: malformed.Why, close: true}
	case errors.Is(up.err, os.ErrDeadlineExceeded):
		return &refusal{status: http.StatusRequestTimeout, token: "http_request_error", why: "timed out reading the request body", close: true}
	}
	return &refusal{silent: true, close: true}
}

// send writes the request's head, and its body as far as that is there already; what is
// not yet there is sent by a goroutine.
func (c *client) send(w *way) (*upload, error) {
	there := c.bodyBuffered()
	if err := c.sendHead(w, there); err != nil {
		return &upload{}, err
	}
	if there {
		return buffered, nil
	}
	up := &upload{}
	c.conn.each(c.s.Limits.Idle)
	up.done = make(chan struct{})
	conn := w.conn
	go func() {
		defer close(up.done)
		defer func() {
			if errors.Is(up.err, errBug) {
				_ = conn.Close()
			}
		}()
		defer c.s.survive()
		var out wire.Writer
		out.Reset(conn)
		up.err = errBug // until it is known better
		up.err = wire.Copy(&out, &c.r, c.q.Length, false, func() {
			up.at.Store(time.Now().UnixNano())
			up.whole.Store(true)
		})
		up.ours = c.conn.aborted.Load()
		out.Release()
		if broken := (*wire.Broken)(nil); errors.As(up.err, &broken) && !broken.Writing {
			up.failed.Store(true)
			_ = conn.Close() // without all of the body there is no answer to wait for
		}
	}()
	return up, nil
}

// bodyBuffered reports whether the whole body has arrived and can be sent with the head.
func (c *client) bodyBuffered() bool {
	return !c.q.Continue && c.q.Length >= 0 && c.q.Length <= int64(len(c.r.Buffered()))
}

// sendHead writes the head, in one write with the body if that is there.
func (c *client) sendHead(w *way, there bool) error {
	onward := wire.Onward{Absolute: w.absolute}
	if w.absolute {
		onward.Login = w.lease.Via().Authorization()
	}
	c.w.Reset(w.conn) // idle until the response arrives
	defer c.w.Reset(c.conn)
	c.w.Append(func(to []byte) []byte {
		if to = c.q.Append(to, onward); there {
			to = append(to, c.r.Buffered()[:c.q.Length]...)
		}
		return to
	})
	return c.w.Flush()
}

// ending is how a response ended.
type ending struct {
	close  bool // the client's connection is not used again
	broken bool // the response is not whole
}

// relay sends the response, whose head was read, to the client.
func (c *client) relay(w *way, r *wire.Reader, up *upload) ending {
	p, minor := &c.p, c.q.Minor
	var end ending
	plain := p.Length == wire.Chunked && minor == 0
	end.close = !c.q.Persistent() || c.leave.Load() || p.Length == wire.UntilClose || plain || !up.whole.Load()
	c.w.Append(func(to []byte) []byte { return p.Append(to, minor, end.close) })
	w.conn.each(c.s.Limits.Idle)
	if err := wire.Copy(&c.w, r, p.Length, plain, nil); err != nil {
		end.broken, end.close, c.problem = true, true, "http_response_incomplete"
		if broken := (*wire.Broken)(nil); w.lease != nil && errors.As(err, &broken) && !broken.Writing {
			c.s.outliers.Doubt(w.routing, c.site, w.at.proxyID, w.at.version, outlier.Plain)
		}
	}
	return end
}

// informed reads responses up to the one that counts, and sends what comes before it on.
func (c *client) informed(w *way, r *wire.Reader, up *upload) error {
	invited := !c.q.Continue
	w.conn.together(c.s.Limits.Response)
	if !invited && c.s.Limits.Continue < c.s.Limits.Response {
		w.conn.together(c.s.Limits.Continue)
	}
	for answers := 0; answers < maxInformational; {
		var err error
		if answers == 0 && up == buffered && w.lease != nil {
			err = c.readFirstResponse(w, r)
		} else {
			err = r.ReadResponse(&c.p, c.q.Method)
		}
		switch {
		case err == nil && (!c.p.Informational() || c.p.Status == http.StatusSwitchingProtocols):
			return nil
		case err == nil:
			answers++
			skip := c.p.Status == http.StatusContinue && invited // who has been told, or does not wait
			invited = invited || c.p.Status == http.StatusContinue
			if skip || c.q.Minor == 0 {
				continue
			}
			if !c.tell(func(to []byte) []byte { return c.p.Append(to, 1, false) }) {
				return errAborted
			}
		case errors.Is(err, os.ErrDeadlineExceeded) && !invited:
			// An upstream that knows nothing of 100 waits for the body, and the client for it.
			invited = true
			if !c.tell(func(to []byte) []byte { return append(to, "HTTP/1.1 100 Continue\r\n\r\n"...) }) {
				return errAborted
			}
			w.conn.together(c.s.Limits.Response)
		case errors.Is(err, os.ErrDeadlineExceeded) && up.recent(c.s.Limits.Response):
			// Its time begins when it has the whole request.
			w.conn.together(c.s.Limits.Response)
		default:
			return err
		}
	}
	return &wire.Malformed{Why: "too many informational responses"}
}

// tell sends something to the client at once.
func (c *client) tell(what func(to []byte) []byte) bool {
	c.w.Append(what)
	return c.w.Flush() == nil
}
