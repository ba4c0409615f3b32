package endpoint

import (
	"bufio"
	"context"
	"errors"
	"io"
	"maps"
	"math"
	"net/http"
	"net/http/httptrace"
	"net/textproto"
	"strings"
	"sync"

	"github.com/dodona-project/dodona/cmd/internal/wire"
	"github.com/dodona-project/dodona/internal/client/hop"
)

// maxHeadBytes limits the response heads that net/http parses. It is that package's default.
const maxHeadBytes = 10 << 20

// exchange is one request on one connection. It is also the response body.
type exchange struct {
	transport *transport
	conn      *conn                  // nil once it is closed or idle again
	upload    *upload                // nil without a request body
	trace     *httptrace.ClientTrace // looked up only for a new connection, where that costs little
	notifier  hop.CancelNotifier
	stop      func() bool // of context.AfterFunc, if there is no notifier

	reader   wire.Reader
	writer   wire.Writer
	head     wire.Response
	body     wire.Body
	header   http.Header
	response http.Response
}

var _ hop.BufferedBody = (*exchange)(nil)

var chunked = []string{"chunked"}

var exchanges = sync.Pool{New: func() any { return &exchange{header: http.Header{}} }}

// RoundTrip implements http.RoundTripper, with a stricter contract: one goroutine reads the
// body and closes it once, after which the response and its header map are reused.
func (t *transport) RoundTrip(req *http.Request) (*http.Response, error) {
	replayable := !hasBody(req) && (req.Method == http.MethodGet || req.Method == http.MethodHead || req.Method == http.MethodOptions || req.Method == http.MethodTrace)
	err := validate(req)
	var c *conn
	if err == nil {
		c = t.take(req.URL.Host, replayable)
	}
	if c != nil {
		x := t.begin(req.Context(), c)
		if err = x.call(req); err == nil {
			return x.receive(req)
		} else if !replayable || req.Context().Err() != nil {
			return nil, err
		}
		err = nil // the endpoint had closed the idle connection
	}
	if err == nil {
		c, err = t.dial(req.Context(), req.URL.Host)
	}
	if err != nil {
		if hasBody(req) {
			_ = req.Body.Close()
		}
		return nil, err
	}
	x := t.begin(req.Context(), c)
	if x.trace = httptrace.ContextClientTrace(req.Context()); x.trace != nil && x.trace.GotConn != nil {
		x.trace.GotConn(httptrace.GotConnInfo{Conn: c})
	}
	if err := x.call(req); err != nil {
		return nil, err
	}
	return x.receive(req)
}

// call sends the request and waits for the first byte of the response.
func (x *exchange) call(req *http.Request) error {
	err := x.send(req)
	if err == nil {
		err = x.reader.Await()
	}
	if err != nil {
		x.finish(false)
	}
	return err
}

func (t *transport) begin(ctx context.Context, c *conn) *exchange {
	x := exchanges.Get().(*exchange)
	x.transport, x.conn = t, c
	x.reader.Reset(c.stream)
	if x.notifier, _ = ctx.(hop.CancelNotifier); x.notifier != nil {
		x.notifier.OnCancel(c.abort)
	} else {
		x.stop = context.AfterFunc(ctx, c.abort)
	}
	return x
}

// finish returns the connection to the pool, or closes it.
func (x *exchange) finish(complete bool) {
	c := x.conn
	if c == nil {
		return
	}
	x.conn = nil
	x.upload.decide(false)
	if x.notifier != nil {
		x.notifier.OnCancel(nil)
	} else if !x.stop() {
		complete = false
	}
	reusable := complete && !x.response.Close && x.transport.idleTimeout > 0 && len(x.reader.Buffered()) == 0
	if x.reader.Release(); !reusable || !x.upload.sent() {
		c.abort()
		return
	}
	x.transport.put(c)
	if x.trace != nil && x.trace.PutIdleConn != nil {
		x.trace.PutIdleConn(nil)
	}
}

// receive reads up to the end of the final response head.
func (x *exchange) receive(req *http.Request) (resp *http.Response, err error) {
	var lenient *lenientReader
	for {
		if lenient == nil {
			if resp, err = x.readHead(req); err != nil && (errors.As(err, new(*wire.Malformed)) || errors.Is(err, wire.ErrHeadTooLong)) {
				lenient = newLenientReader(x)
			}
		}
		if lenient != nil {
			resp, err = lenient.readHead(req)
		}
		if err == nil && resp.StatusCode < http.StatusOK && resp.StatusCode != http.StatusSwitchingProtocols {
			if err = x.informational(req, resp); err == nil {
				continue
			}
		}
		break
	}
	if err == nil && resp.StatusCode == http.StatusSwitchingProtocols && resp.Header.Get("Upgrade") == "" {
		err = errors.New("101 response without an Upgrade header")
	}
	if err != nil {
		x.finish(false)
		return nil, err
	}
	x.upload.decide(resp.StatusCode < http.StatusMultipleChoices && !resp.Close)
	switch {
	case resp.StatusCode == http.StatusSwitchingProtocols && lenient != nil:
		resp.Body = &detached{lenient, x.conn}
	case resp.StatusCode == http.StatusSwitchingProtocols:
		x.releaseBuffer()
		resp.Body = &detached{&x.reader, x.conn}
	case resp.Body == http.NoBody:
		x.finish(lenient == nil)
	case lenient != nil:
		resp.Body = struct {
			io.Reader
			io.Closer
		}{resp.Body, x}
	}
	return resp, nil
}

func (x *exchange) readHead(req *http.Request) (*http.Response, error) {
	if err := x.reader.ReadResponse(&x.head, req.Method); err != nil {
		return nil, err
	}
	clear(x.header)
	x.head.Header(x.header)
	x.body.Reset(&x.reader, x.head.Length)
	x.response = http.Response{
		StatusCode: x.head.Status, ProtoMajor: 1, ProtoMinor: x.head.Minor, Header: x.header, Request: req,
		Body: x, ContentLength: max(x.head.Length, -1), Close: !x.head.Persistent(),
	}
	switch x.head.Length {
	case 0:
		x.response.Body = http.NoBody
	case wire.Chunked:
		x.response.TransferEncoding, x.response.Trailer = chunked, announcedTrailers(x.header)
	}
	return &x.response, nil
}

func announcedTrailers(h http.Header) (trailer http.Header) {
	for name := range strings.FieldsFuncSeq(strings.Join(h["Trailer"], ","), func(c rune) bool { return c == ',' || c == ' ' || c == '\t' }) {
		if trailer == nil {
			trailer = http.Header{}
		}
		trailer[http.CanonicalHeaderKey(name)] = nil
	}
	return trailer
}

func (x *exchange) informational(req *http.Request, resp *http.Response) error {
	if resp.StatusCode == http.StatusContinue {
		x.upload.decide(true)
	} else if trace := httptrace.ContextClientTrace(req.Context()); trace != nil && trace.Got1xxResponse != nil {
		return trace.Got1xxResponse(resp.StatusCode, textproto.MIMEHeader(resp.Header))
	}
	return nil
}

func (x *exchange) Read(p []byte) (int, error) {
	n, err := x.body.Read(p)
	if err != nil {
		if x.response.Trailer == nil {
			x.response.Trailer = x.body.Trailer
		} else {
			maps.Copy(x.response.Trailer, x.body.Trailer)
		}
		x.finish(err == io.EOF) //nolint:errorlint // as io.Reader specifies
	}
	x.releaseBuffer()
	return n, err
}

// Buffered returns the number of bytes that have been received but not read.
func (x *exchange) Buffered() int { return len(x.reader.Buffered()) }

// releaseBuffer returns an empty read buffer to its pool, because a stream may be quiet for long.
func (x *exchange) releaseBuffer() {
	if len(x.reader.Buffered()) == 0 {
		x.reader.Release()
	}
}

func (x *exchange) Close() error {
	x.finish(false)
	x.upload, x.trace, x.notifier, x.stop, x.response = nil, nil, nil, nil, http.Response{}
	exchanges.Put(x)
	return nil
}

// lenientReader passes a response that package wire rejects to net/http, which accepts more,
// such as very large heads or both kinds of framing. Its connection is never reused.
type lenientReader struct {
	*bufio.Reader
	limit io.LimitedReader
}

func newLenientReader(x *exchange) *lenientReader {
	l := &lenientReader{limit: io.LimitedReader{R: &x.reader}}
	l.Reader = bufio.NewReader(&l.limit)
	return l
}

func (l *lenientReader) readHead(req *http.Request) (*http.Response, error) {
	l.limit.N = maxHeadBytes
	defer func() { l.limit.N = math.MaxInt64 }()
	return http.ReadResponse(l.Reader, req)
}

// detached is the body of a 101 response: the connection itself.
type detached struct {
	reader io.Reader
	conn   *conn
}

func (d *detached) Read(p []byte) (int, error) { return d.reader.Read(p) }

func (d *detached) Write(p []byte) (int, error) { return d.conn.stream.Write(p) }

func (d *detached) CloseWrite() error { return d.conn.stream.CloseWrite() }

func (d *detached) Close() error { return d.conn.Close() }
