package hop

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"reflect"
	"strings"
	"sync"
	"time"

	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// upload wraps the request body for one attempt. It records the caller's errors and
// delays, and keeps an unread body open for the next attempt.
type upload struct {
	body io.ReadCloser
	call *inflight.Call
	ctx  context.Context

	length int64 // as declared; unknown unless positive
	read   int64

	mu       sync.Mutex
	owned    bool // no later attempt can use the body, so Close takes effect
	deferred bool // Close was called before that
	closed   bool // or reclaimed
	err      error
}

func (u *upload) Read(p []byte) (int, error) {
	u.mu.Lock()
	closed := u.closed
	u.owned, u.deferred = true, false
	u.mu.Unlock()
	if closed {
		return 0, http.ErrBodyReadAfterClose
	}
	u.call.Uploading(true)
	n, err := u.body.Read(p)
	// net/http waits for this read before it reports a timeout. Keep the state in
	// which the context ended.
	if u.ctx.Err() == nil {
		u.call.Uploading(false)
	}
	u.read += int64(n)
	if err == io.EOF { //nolint:errorlint // as net/http compares it
		if u.length > 0 && u.read != u.length && u.ctx.Err() == nil {
			u.fail(fmt.Errorf("http: ContentLength=%d with Body length %d", u.length, u.read))
		}
	} else if err != nil && !errors.Is(err, http.ErrBodyReadAfterClose) {
		u.fail(err)
	}
	return n, err
}

// fail records the caller's error, unless closing the body caused it.
func (u *upload) fail(err error) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.closed {
		u.err = err
	}
}

// unread reports whether the transport has not begun to read the body.
func (u *upload) unread() bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	return !u.owned
}

func (u *upload) Close() error {
	u.mu.Lock()
	if !u.owned || u.closed {
		u.deferred = true
		u.mu.Unlock()
		return nil
	}
	u.closed = true
	u.mu.Unlock()
	return u.body.Close()
}

// reclaim takes the body back for another attempt if it is still unread.
func (u *upload) reclaim() bool {
	if u == nil {
		return false
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	u.closed = u.closed || !u.owned
	return !u.owned
}

// release declares that there will be no further attempt.
func (u *upload) release() {
	if u == nil {
		return
	}
	u.mu.Lock()
	u.owned = true
	deferred := u.deferred
	u.mu.Unlock()
	if deferred {
		closeBody(u)
	}
}

// failure returns the error from reading the body, or nil.
func (u *upload) failure() error {
	if u == nil {
		return nil
	}
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.err
}

// interruptUpload fails the pending read of an outside client's request body.
func (h *Hop) interruptUpload() {
	_ = http.NewResponseController(h.Inbound).SetReadDeadline(time.Unix(1, 0))
}

var bufferBodyType = reflect.TypeOf(io.NopCloser(&strings.Reader{}))

// inMemory recognises the bodies that http.NewRequest makes from buffers. Wrapping
// one would make net/http send the headers in a separate packet.
func inMemory(req *http.Request) bool {
	return req.GetBody != nil && reflect.TypeOf(req.Body) == bufferBodyType
}

func closeBody(body io.Closer) {
	if body != nil {
		_ = body.Close()
	}
}

// maxKeptBody limits the memory of a body that is read before its request is sent.
const maxKeptBody = 64 << 10

// HasSmallBody reports whether a request suits [Hop.ReadBody].
func HasSmallBody(req *http.Request) bool {
	return reqkind.HasBody(req) && req.ContentLength > 0 && req.ContentLength <= maxKeptBody
}

// ReadBody reads and closes a small body before the request is sent.
func (h *Hop) ReadBody(req *http.Request) ([]byte, error) {
	defer closeBody(req.Body)
	if h.Inbound != nil && h.Timeout > 0 && !h.NoUploadTimeout {
		defer time.AfterFunc(h.Timeout, h.interruptUpload).Stop()
	}
	body, err := io.ReadAll(req.Body)
	if err != nil {
		return nil, &decide.RequestError{Err: err}
	}
	return body, nil
}
