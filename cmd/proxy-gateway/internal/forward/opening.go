package forward

import (
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// Constants of RFC 8446.
const (
	recordAlert     = 21
	recordHandshake = 22
	recordHeader    = 5 // bytes
	tlsMajor        = 3
	typeClientHello = 1
	extEarlyData    = 42
)

// opening is the state of a tunnel until its first reply, which shows whether the proxy works.
// A TLS ClientHello is kept that long, to replay it through another proxy. The tunnel's mutex
// guards it and, unless replaying is set, the client's attempts.
type opening struct {
	pending   bool      // the attempts are not settled
	announced string    // the proxy ID in the response to CONNECT
	sentAt    time.Time // of the client's first bytes
	tls       bool      // they began a TLS handshake
	hello     []byte    // all that the client has sent, if it may be replayed; from copyBuffers
	complete  bool      // hello is a whole ClientHello
	hungUp    bool      // the client stopped sending
	impatient bool      // it did so too soon to expect a reply

	timed     bool          // the idle timer is set to the reply's deadline
	timedOut  bool          // an earlier attempt was given up at that deadline
	replaying bool          // the down pump is connecting to another proxy
	spoke     chan struct{} // closed when the client's opening is known; nil = not awaited
}

func isTLS(data []byte) bool {
	return (data[0] == recordHandshake || data[0] == recordAlert) && (len(data) == 1 || data[1] == tlsMajor)
}

// parseHello reports whether data is exactly one ClientHello that announces no early data, or
// may become one. A ClientHello that spans several TLS records does not count, and is never replayed.
func parseHello(data []byte) (complete, possible bool) {
	if len(data) < recordHeader {
		return false, true
	}
	if size := recordHeader + int(data[3])<<8 + int(data[4]); len(data) != size {
		return false, len(data) < size && size <= copySize
	}
	// field removes a field that starts with a length of so many bytes, and returns its contents.
	valid := true
	field := func(from *[]byte, width int) (contents []byte) {
		size := width
		for i, b := range (*from)[:min(width, len(*from))] {
			size += int(b) << (8 * (width - 1 - i))
		}
		if size > len(*from) {
			*from, valid = nil, false
			return nil
		}
		contents, *from = (*from)[width:size], (*from)[size:]
		return contents
	}
	record := data[recordHeader:]
	if len(record) == 0 || record[0] != typeClientHello {
		return false, false
	}
	record = record[1:]
	hello := field(&record, 3)
	hello = hello[min(2+32, len(hello)):] // version, random
	field(&hello, 1)                      // session ID
	field(&hello, 2)                      // cipher suites
	field(&hello, 1)                      // compression methods
	for extensions := field(&hello, min(2, len(hello))); len(extensions) > 0; field(&extensions, 2) {
		if len(extensions) < 2 || extensions[0] == 0 && extensions[1] == extEarlyData {
			return false, false
		}
		extensions = extensions[2:]
	}
	valid = valid && len(record) == 0
	return valid, valid
}

// fromClient inspects a read from the client. If it returns true, it has dealt with the data.
func (t *tunnel) fromClient(data []byte, err error) (taken bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.up.inspect = t.pending; !t.pending {
		return false
	}
	if t.replaying { // the client has left, or sends what the new proxy must not get
		t.c.close()
		return true
	}
	if t.sentAt.IsZero() && len(data) > 0 {
		if t.sentAt, t.tls = time.Now(), data[0] == recordHandshake && isTLS(data); t.tls {
			t.hello = copyBuffers.Get().(*[copySize]byte)[:0]
		}
		t.w.began = t.sentAt.Add(-t.w.handshake) // the client's delay is not the proxy's latency
	}
	if t.hello != nil && err == nil && len(t.hello)+len(data) <= copySize {
		t.hello = append(t.hello, data...)
		t.complete, taken = parseHello(t.hello)
	}
	if taken {
		t.sendHello(data)
	} else {
		t.dropHello()
	}
	if t.spoke != nil && (t.complete || !taken) {
		close(t.spoke)
		t.spoke = nil
	}
	if err != nil {
		t.hungUp, t.impatient = true, time.Since(t.sentAt) < t.c.s.patience()/2
		if t.tls && !t.impatient {
			t.conclude(t.failure(nil, nil))
		}
	}
	t.up.inspect = taken || t.pending && t.w.conn.written+int64(len(data)) < copySize // uploads are spliced
	return taken
}

// sendHello writes without blocking an event loop. The down pump deals with a failure.
func (t *tunnel) sendHello(data []byte) {
	to, n := t.w.conn, 0
	if to.plain == nil {
		n, _ = to.Write(data)
	} else {
		n, _ = to.plain.TryWrite(data)
		to.written += int64(n)
	}
	if n < len(data) {
		_ = to.Close()
	}
	if !t.complete {
		return
	}
	if known := &t.c.s.serverFirst[t.w.to.Port]; known.Load() {
		known.Store(false)
	}
	wait := max(t.c.patience(), 3*t.w.handshake)
	if !t.w.hurried && t.c.s.outliers.Proven(t.w.at.proxyID, outlier.Tunnel) {
		if wait *= 2; t.timedOut {
			return // the target is probably slow
		}
	}
	t.timed = true
	t.idle.Reset(min(wait, t.interval()))
}

func (t *tunnel) dropHello() {
	if t.hello != nil {
		copyBuffers.Put((*[copySize]byte)(t.hello[:copySize]))
	}
	t.hello, t.complete, t.timed = nil, false, false
}

// checkReply runs on the idle timer, under the mutex.
func (t *tunnel) checkReply() {
	switch {
	case !t.pending || t.replaying:
	case t.timed:
		if t.timed = false; t.c.reserveRetry(t.w) {
			t.replaying, t.timedOut = true, true
			_ = t.w.conn.Close() // wakes the down pump
		}
	case t.tls || t.hungUp:
		t.conclude(t.failure(nil, nil))
	default: // unused, or a long upload or poll
		t.conclude(false)
	}
}

// fromUpstream inspects the first read from the upstream. If it returns false, the pump must
// leave the event loop and call salvage.
func (t *tunnel) fromUpstream(data []byte) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.pending && t.answers(data) {
		t.w.proved = true
		t.conclude(false)
	}
	return !t.pending
}

func (t *tunnel) answers(data []byte) bool {
	return !t.replaying && !t.sentAt.IsZero() && len(data) > 0 && (!t.tls || isTLS(data))
}

// salvage deals with an upstream that ended, spoke first or did not reply with TLS. If it
// returns true, a new upstream has replaced it. Otherwise the client gets data and err.
func (t *tunnel) salvage(data []byte, err error) (replaced bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	early := t.sentAt.IsZero()
	t.awaitHello()
	if !t.pending {
		return false
	}
	c, old := t.c, t.w
	if t.replaying {
		data, err, early = nil, nil, false // it timed out
	}
	// A greeting that did not wait for the client shows nothing about the proxy.
	failed := !(early && len(data) > 0 && (!t.tls || isTLS(data))) && t.failure(data, err)
	replayable := failed && t.complete
	if !t.replaying && !(replayable && c.expectRetry(old)) {
		t.conclude(failed)
		return false
	}
	t.replaying, t.timed = true, false
	t.mu.Unlock()
	_ = old.conn.Close()
	c.done(old)
	w := c.connect(c.retry())
	t.mu.Lock()
	if t.replaying = false; w == nil {
		t.conclude(true)
		c.close()
		return false
	}
	w.connected()
	t.w, t.up.to = w, w.conn
	t.sendHello(t.hello)
	c.s.bans.replaced(c.clientKey(c.routing), t.announced, c.proxyID)
	return true
}

// awaitHello gives the client a moment to send a ClientHello, because many bad proxies close
// or send a web page right after granting the tunnel. It releases the mutex meanwhile.
func (t *tunnel) awaitHello() {
	known := &t.c.s.serverFirst[t.w.to.Port]
	if !t.pending || t.complete || t.hungUp || t.hello == nil && !t.sentAt.IsZero() || known.Load() {
		return
	}
	spoke, timer := make(chan struct{}), time.NewTimer(t.c.s.patience()/4)
	defer timer.Stop()
	t.spoke = spoke
	t.mu.Unlock()
	select {
	case <-spoke:
	case <-t.c.ctx.Done():
	case <-timer.C:
		known.Store(t.w.to.Port != 443)
	}
	t.mu.Lock()
}

// failure records that the client's data got no reply, or data that is not TLS. It returns
// false, and records nothing, if the client did not send or did not wait.
func (t *tunnel) failure(data []byte, err error) bool {
	if t.sentAt.IsZero() || t.impatient || t.c.ctx.Err() != nil && !t.hungUp {
		return false
	}
	class := controlplanev1.ErrorClass_ERROR_CLASS_RESET
	switch {
	case len(data) > 0:
		class = controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL
	case err == nil || t.hungUp:
		class = controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT
	}
	cause := outlier.Unknown
	if at := t.w.at; t.replaying && !t.w.hurried && t.c.s.outliers.Proven(at.proxyID, outlier.Tunnel) {
		cause = outlier.Unrelated // the target may have stalled until the replay
		t.c.s.outliers.Doubt(t.w.routing, t.c.site, at.proxyID, at.version, outlier.Tunnel)
	}
	t.c.fail(t.w, cause, controlplanev1.Outcome_STAGE_TUNNEL, class, 0)
	t.w.failed = class
	return true
}

// conclude settles the client's attempts.
func (t *tunnel) conclude(failed bool) {
	if failed || t.tls && !t.w.proved {
		t.c.settle(nil)
	} else {
		t.c.settle(t.w)
	}
	t.pending = false
	t.dropHello()
	t.c.attempts = attempts{count: t.c.count} // a long tunnel must not retain its snapshot
}
