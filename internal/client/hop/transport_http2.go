package hop

import (
	"io"
	"math"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
)

// The HTTP/2 receive windows of a proxy, in both directions. net/http refills a connection's window
// only as its streams are read, so that has to cover all that are stalled. It accepts larger values than it
// documents, and its client adds the protocol's initial window.
const (
	StreamWindow     = 1 << 20
	ConnectionWindow = math.MaxInt32 - math.MaxUint16
)

const (
	// A body is watched from half of the protocol's initial window, so that small calls need no timer.
	watchedUpload = 32 << 10
	uploadPause   = 250 * time.Millisecond
)

// sharedHTTP2 has the HTTP/2 connections to one server, which carry the calls of many clients. After an
// upload has stalled, further calls get new connections, because it may have used up the window of
// its own. With the defaults of Go's server, one upload does.
type sharedHTTP2 struct {
	newTransport func() *http.Transport
	current      atomic.Pointer[http.Transport]
}

func newSharedHTTP2(newTransport func() *http.Transport) *sharedHTTP2 {
	p := &sharedHTTP2{newTransport: newTransport}
	p.current.Store(newTransport())
	return p
}

func (p *sharedHTTP2) RoundTrip(req *http.Request) (*http.Response, error) {
	transport := p.current.Load()
	isSmall := 0 < req.ContentLength && req.ContentLength <= watchedUpload
	if isSmall || !reqkind.HasBody(req) {
		return transport.RoundTrip(req)
	}
	u := &http2Upload{ReadCloser: req.Body, request: *req, pool: p, transport: transport}
	u.request.Body = u
	return transport.RoundTrip(&u.request)
}

func (p *sharedHTTP2) CloseIdleConnections() { p.current.Load().CloseIdleConnections() }

// http2Upload is a request and its body.
type http2Upload struct {
	io.ReadCloser
	request   http.Request
	pool      *sharedHTTP2
	transport *http.Transport

	read   int64
	pause  *time.Timer // runs between reads
	closed atomic.Bool
}

func (u *http2Upload) Read(p []byte) (int, error) {
	if u.pause != nil {
		u.pause.Stop()
	}
	n, err := u.ReadCloser.Read(p)
	u.read += int64(n)
	switch {
	case err != nil, u.read <= watchedUpload:
	case u.pause == nil:
		u.pause = time.AfterFunc(uploadPause, u.stalled)
	default:
		u.pause.Reset(uploadPause)
	}
	return n, err
}

func (u *http2Upload) Close() error {
	u.closed.Store(true)
	return u.ReadCloser.Close()
}

// stalled leaves the old connections to their calls, and then to their idle timeout.
func (u *http2Upload) stalled() {
	if !u.closed.Load() && u.pool.current.Load() == u.transport {
		u.pool.current.CompareAndSwap(u.transport, u.pool.newTransport())
	}
}
