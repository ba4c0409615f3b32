package forward

import (
	"bytes"
	"errors"
	"io"
	"net/http"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker/fault"
)

// attempt sends the request through w and reads the response head. If it returns next, the
// request must be repeated there. Otherwise the client gets no or, if that is nil, c.p.
func (c *client) attempt(w *way, r *wire.Reader) (up *upload, no *refusal, next *way) {
	up, again, err := c.roundTrip(w, r)
	class, status, cause := fault.Class(err), 0, outlier.Unknown
	switch {
	case err != nil:
		no = noResponse(err)
		if errors.Is(err, errAborted) || up.failed.Load() || c.ctx.Err() != nil {
			c.settle(nil)
			return up, &refusal{silent: true, close: true}, nil
		}
	case c.p.Status == http.StatusProxyAuthRequired, c.p.Status == http.StatusUnauthorized && w.absolute && c.fromTinyproxy():
		// It may be the target's, so it does not prove that a POST was not delivered.
		no = &refusal{status: http.StatusBadGateway, token: "proxy_configuration_error", why: "the upstream proxy rejected the gateway's credentials"}
		class, status = controlplanev1.ErrorClass_ERROR_CLASS_PROXY_AUTH, c.p.Status
	case c.p.Status == http.StatusSwitchingProtocols && !(c.q.WebSocket && c.p.WebSocket()):
		no = &refusal{status: http.StatusBadGateway, token: "http_protocol_error", why: "unexpected protocol upgrade from the upstream"}
		class, status = controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, c.p.Status
	default:
		var failed bool
		if cause, failed = c.failingStatus(w); failed {
			class, status = controlplanev1.ErrorClass_ERROR_CLASS_PROXY_STATUS, c.p.Status
		}
	}
	if class == 0 || w.lease == nil {
		w.proved = c.p.Status < http.StatusBadRequest
		c.settle(w)
		return up, no, nil
	}
	if c.abandoned {
		return up, no, nil
	}
	if w.reused && class == controlplanev1.ErrorClass_ERROR_CLASS_RESET && len(r.Buffered()) == 0 {
		c.s.idle.closedEarly(w.at)
		if cause = outlier.Unrelated; again {
			return c.replay(w, r)
		}
	}
	c.fail(w, cause, headers, class, status)
	var pause time.Duration
	if cause == outlier.Ban {
		pause = c.noteRefusal(w)
	}
	if again {
		// w stays open: without another connection, the client gets this response.
		c.undoBinding(w, false)
		if cause == outlier.Ban {
			next, no = c.retryRefused(w, pause)
		} else {
			next = c.connect(c.retry())
		}
		if next != nil {
			return nil, nil, next
		}
		c.use(w.conn.Conn)
		if c.proxyID = w.at.proxyID; no == nil {
			c.confirmBinding(w)
		}
	}
	c.settle(nil)
	return up, no, nil
}

// replay repeats an attempt whose pooled connection had closed, on a new connection to the
// same proxy. This is not a failure and does not count as a retry.
func (c *client) replay(w *way, r *wire.Reader) (up *upload, no *refusal, next *way) {
	c.s.Stats.Replayed.Add(1)
	_ = w.conn.Close()
	err := c.open(w, false)
	if err == nil {
		return c.attempt(w, r)
	}
	if c.openFailed(w, err) {
		next = c.connect(c.retry())
	}
	if next == nil {
		c.settle(nil)
	}
	return &upload{}, c.last, next
}

// roundTrip also reports whether it is safe to send the request again.
func (c *client) roundTrip(w *way, r *wire.Reader) (up *upload, again bool, err error) {
	r.Reset(w.conn)
	w.conn.written = 0
	if up, err = c.send(w); err != nil {
		var broken *wire.Broken
		return up, c.replayable || errors.As(err, &broken) && broken.Untouched, err
	}
	if err = c.informed(w, r, up); err == nil && w.hurried && c.replayable {
		err = c.prefetch(w, r)
	}
	return up, c.replayable, err
}

// maxPrefetch is the longest response body that prefetch buffers.
const maxPrefetch = 64 << 10

// prefetch reads a short body before the client gets any of the response, so that the request
// can still be retried if the proxy truncates it.
func (c *client) prefetch(w *way, r *wire.Reader) error {
	if c.p.Length <= int64(len(r.Buffered())) || c.p.Length > maxPrefetch {
		return nil
	}
	body := make([]byte, c.p.Length)
	w.conn.each(c.patience())
	_, err := io.ReadFull(w.conn, body[copy(body, r.Buffered()):])
	if err == nil {
		r.Reset(bytes.NewReader(body))
	}
	return err
}
