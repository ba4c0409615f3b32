package forward

import (
	"errors"
	"os"
	"time"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/outlier"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

// Clients often have shorter timeouts than the gateway. Unless the attempts that they
// abandon count as timeouts, a hung proxy stays in rotation.

const abandonCheckInterval = time.Second

// openAbandoned records a dial or handshake whose client disconnected after waiting.
func (c *client) openAbandoned(w *way, stage controlplanev1.Outcome_Stage) {
	if time.Since(w.began) >= c.s.patience()/2 {
		c.fail(w, outlier.Unknown, stage, controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, 0)
	}
}

// readFirstResponse reads the first response head to a request that was sent in full, and
// reports a timeout as soon as the client gives up. It continues to wait, because a closed
// connection cannot be distinguished from a half-closed one.
func (c *client) readFirstResponse(w *way, r *wire.Reader) error {
	wasWaiting := false // a client that half-closes does so before the first check
	for left := c.s.Limits.Response; ; {
		w.conn.together(min(left, abandonCheckInterval))
		err := r.ReadResponse(&c.p, c.q.Method)
		if err == nil {
			w.conn.together(left) // for the heads that follow a 1xx response
			return nil
		}
		if left -= abandonCheckInterval; left <= 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return err
		}
		if w.hurried && c.replayable && time.Since(w.began) >= c.patience() && c.reserveRetry(w) {
			return err
		}
		waiting := !c.closedForWriting()
		if wasWaiting && !waiting {
			tried := c.tried
			c.fail(w, outlier.Unknown, headers, controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, 0)
			c.settle(nil)
			c.tried, c.failures, c.trial, c.abandoned = tried, nil, outlier.Trial{}, true
		}
		wasWaiting = waiting
	}
}

func (c *client) closedForWriting() (closed bool) {
	if c.conn.tcp == nil {
		return false
	}
	raw, err := c.conn.tcp.SyscallConn()
	if err == nil {
		err = raw.Control(func(fd uintptr) { closed = hungUp(int(fd)) })
	}
	return err == nil && closed
}
