package endpoint

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"golang.org/x/net/http/httpguts"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/internal/client/hop"
)

const (
	// lastWriteWait is how long a complete response waits for the upload to report its last
	// write, before the connection is closed instead of reused.
	lastWriteWait = 50 * time.Millisecond
	// headDelay is how long a head waits for the start of its body. A server that responds and
	// closes without reading the body resets the connection, unless both arrived together.
	headDelay = 5 * time.Millisecond

	uploadBuffer = 32 << 10
)

// continueTimeout is how long a body is held back for an endpoint that ignores Expect.
var continueTimeout = time.Second

var uploadBuffers = sync.Pool{New: func() any { return new([uploadBuffer]byte) }}

func hasBody(req *http.Request) bool { return req.Body != nil && req.Body != http.NoBody }

// validate rejects what an HTTP/2 client can send but a request line cannot carry. The
// errors start as those of net/http do, so that package dona blames the client.
func validate(req *http.Request) error {
	switch {
	case !httpguts.ValidHeaderFieldName(req.Method):
		return fmt.Errorf("invalid method %.40q", req.Method)
	case !httpguts.ValidHostHeader(req.Host):
		return errors.New("invalid Host header")
	case strings.ContainsFunc(req.URL.RawQuery, func(c rune) bool { return c <= ' ' || c == 0x7f }):
		return errors.New("invalid request :path")
	}
	return nil
}

// send writes a request whose body is absent or has arrived, or starts to upload it.
func (x *exchange) send(req *http.Request) error {
	w, arrived := &x.writer, hop.Arrived(req.Body, req.ContentLength)
	if hasBody(req) && arrived == nil {
		x.upload = &upload{done: make(chan bool, 1)}
		w = &x.upload.writer
	}
	w.Reset(x.conn.stream)
	w.Append(func(to []byte) []byte { return appendHead(to, req, x.transport.idleTimeout == 0) })
	if x.upload == nil {
		defer w.Release()
		err := cmp.Or(w.Put(arrived), w.Flush())
		if arrived != nil {
			return nil // as for an upload, the endpoint may have responded before it stopped reading
		}
		return err
	}
	if httpguts.HeaderValuesContainsToken(req.Header["Expect"], "100-continue") {
		x.upload.proceed = make(chan bool, 1)
	}
	go x.upload.run(x.conn, req)
	return nil
}

func appendHead(to []byte, req *http.Request, last bool) []byte {
	to = append(append(append(to, req.Method...), ' '), cmp.Or(req.URL.EscapedPath(), "/")...)
	if req.URL.RawQuery != "" || req.URL.ForceQuery {
		to = append(append(to, '?'), req.URL.RawQuery...)
	}
	to = append(append(append(to, " HTTP/1.1\r\nHost: "...), cmp.Or(req.Host, req.URL.Host)...), "\r\n"...)
	to = wire.AppendHeader(to, req.Header)
	switch {
	case hasBody(req) && req.ContentLength <= 0:
		to = append(to, "Transfer-Encoding: chunked\r\n"...)
		if len(req.Trailer) > 0 {
			to = wire.AppendHeader(to, http.Header{"Trailer": {strings.Join(slices.Sorted(maps.Keys(req.Trailer)), ",")}})
		}
	case hasBody(req):
		to = append(strconv.AppendInt(append(to, "Content-Length: "...), req.ContentLength, 10), "\r\n"...)
	case req.Method == http.MethodPost, req.Method == http.MethodPut, req.Method == http.MethodPatch:
		to = append(to, "Content-Length: 0\r\n"...)
	}
	if last && req.Header["Upgrade"] == nil {
		to = append(to, "Connection: close\r\n"...)
	}
	return append(to, "\r\n"...)
}

// upload sends a request body on its own goroutine, so that the response can arrive meanwhile.
type upload struct {
	proceed chan bool // the endpoint's decision; nil without Expect: 100-continue
	done    chan bool // whether the whole body was sent

	mu     sync.Mutex
	writer wire.Writer // starts with the request head
}

// decide releases or drops a body that is held back. Only the first call has an effect.
func (u *upload) decide(proceed bool) {
	if u != nil {
		select {
		case u.proceed <- proceed:
		default:
		}
	}
}

// sent reports whether the whole request has been written.
func (u *upload) sent() bool {
	if u == nil {
		return true
	}
	if len(u.done) > 0 { // saves a timer
		return <-u.done
	}
	select {
	case whole := <-u.done:
		return whole
	case <-time.After(lastWriteWait):
		return false
	}
}

func (u *upload) run(c *conn, req *http.Request) {
	defer time.AfterFunc(headDelay, func() { _ = u.write(nil) }).Stop() // the next write fails too
	proceed := u.proceed == nil
	if !proceed && u.write(nil) == nil {
		select {
		case proceed = <-u.proceed:
		case <-time.After(continueTimeout):
			proceed = true
		}
	}
	u.done <- proceed && u.copyBody(c, req)
	_ = req.Body.Close()
}

// write sends p, after the head if that has not been sent.
func (u *upload) write(p []byte) error {
	u.mu.Lock()
	defer u.mu.Unlock()
	defer u.writer.Release()
	return cmp.Or(u.writer.Put(p), u.writer.Flush())
}

// copyBody reports whether it sent the whole body. If reading fails, it closes the connection.
// If writing fails, it does not, because the endpoint may have sent a response before it
// stopped reading.
func (u *upload) copyBody(c *conn, req *http.Request) bool {
	const sizeLine, lineEnd = len("0000\r\n"), len("\r\n")
	buf := uploadBuffers.Get().(*[uploadBuffer]byte)
	defer uploadBuffers.Put(buf)
	chunked := req.ContentLength <= 0
	for left := req.ContentLength; ; {
		n, err := req.Body.Read(buf[sizeLine : uploadBuffer-lineEnd])
		data, end := buf[sizeLine:][:n], err == io.EOF //nolint:errorlint // as io.Reader specifies
		if left -= int64(n); err != nil && !end || !chunked && (left < 0 || end && left > 0) {
			c.abort()
			return false
		}
		if chunked && n > 0 {
			data = append(fmt.Appendf(buf[:0], "%04x\r\n", n)[:sizeLine+n], "\r\n"...)
		}
		if chunked && end {
			data = append(wire.AppendHeader(append(data, "0\r\n"...), req.Trailer), "\r\n"...)
		}
		if err := u.write(data); err != nil || end {
			return err == nil
		}
	}
}
