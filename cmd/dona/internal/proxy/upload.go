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
	reading  sync.Mutex // held while body is read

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
	u.reading.Lock()
	n, err := u.body.Read(p)
	u.reading.Unlock()
	u.setDeadline(time.Time{})
	u.complete.Store(err == io.EOF)
	return n, err
}

// Close leaves the body open for discard, unless a Read must be interrupted.
func (u *upload) Close() error {
	if u.reading.TryLock() {
		u.reading.Unlock()
		return nil
	}
	return u.body.Close()
}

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

// discard sends the response and closes an unfinished body, which net/http would otherwise
// drain without a deadline. If the client can tell that the response is complete, it first
// reads on for a short time: a reset during the upload makes curl lose the response.
func (u *upload) discard(responseComplete bool) {
	_ = u.control.Flush()
	_ = u.control.SetReadDeadline(time.Now().Add(lingerTimeout))
	if _, lingers := u.body.(*http1Body); responseComplete && !lingers {
		u.reading.Lock()
		defer u.reading.Unlock()
		_, _ = io.Copy(io.Discard, u.body)
	}
	_ = u.body.Close()
}
