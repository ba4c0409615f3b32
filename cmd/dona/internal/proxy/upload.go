package proxy

import (
	"io"
	"net/http"
	"sync"
	"sync/atomic"
	"time"
)

// lingerTimeout limits how long the rest of an unwanted request body is read.
const lingerTimeout = time.Second

// upload is a request body with a timeout for each read. The upstream transport
// reads it on its own goroutine, possibly after the handler has returned.
type upload struct {
	body     io.ReadCloser
	control  *http.ResponseController
	timeout  time.Duration
	complete atomic.Bool

	mu       sync.Mutex
	detached bool // Read must not use control any more
}

func (u *upload) Read(p []byte) (int, error) {
	if u.complete.Load() {
		return 0, io.EOF
	}
	if !u.setDeadline(time.Now().Add(u.timeout)) {
		return 0, http.ErrBodyReadAfterClose
	}
	n, err := u.body.Read(p)
	u.setDeadline(time.Time{})
	u.complete.Store(err == io.EOF)
	return n, err
}

func (u *upload) Close() error { return u.body.Close() }

func (u *upload) setDeadline(t time.Time) (attached bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if !u.detached {
		_ = u.control.SetReadDeadline(t)
	}
	return !u.detached
}

func (u *upload) detach() {
	u.mu.Lock()
	defer u.mu.Unlock()
	u.detached = true
}

// discard sends the response and closes an unfinished HTTP/1 body, which net/http
// would otherwise drain without a deadline.
func (u *upload) discard() {
	_ = u.control.Flush()
	_ = u.control.SetReadDeadline(time.Now().Add(lingerTimeout))
	_ = u.body.Close()
}
