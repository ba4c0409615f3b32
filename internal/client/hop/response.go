package hop

import (
	"cmp"
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"syscall"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/inflight"
)

// wrap makes the attempt the body of its response.
func (a *attempt) wrap(resp *http.Response) {
	kind := reqkind.ContentType(resp.Header)
	if a.hop.DetectScripts || a.Pick.Assigned.Use != client.NotSampled { // otherwise, do not wait for the body
		a.IsScript = runsAsScript(a.Req, resp)
	}
	a.CacheMiss = a.rejectsPersistedQuery(resp)
	a.Resp, a.body = resp, resp.Body
	a.call.Responded(resp.ContentLength < 0)
	resp.Body = a
	if a.Pick.Assigned.Use != client.NotSampled && isDocument(a.Req, resp) {
		a.IsDocument = true
		a.hop.Service.sawPage.Store(true)
	}
	if hooks := a.hop.Hooks; hooks != nil {
		hooks.Responded(&a.Exchange)
	}
	if a.inspection != nil && a.inspection.body != nil {
		a.inspection.body.Begin(resp)
	}
	mayBeGRPC := a.grpcRequest || reqkind.IsGRPC(kind) || reqkind.IsGRPCWeb(kind) // saves two header lookups
	if a.grpc = mayBeGRPC && hasGRPCStatus(resp); a.grpc {
		a.status = inflight.GRPCStatus(codes.OK)
		switch {
		case resp.Header.Get("Grpc-Status") != "", a.body == http.NoBody:
			a.endGRPC(resp.Header)
		case !reqkind.IsGRPCWeb(kind):
		case !strings.EqualFold(cmp.Or(resp.Header.Get("Content-Encoding"), "identity"), "identity"):
			a.status = inflight.Status{Unreadable: true}
		default:
			a.web = &webFrames{text: strings.HasPrefix(kind, "application/grpc-web-text")}
		}
		return
	}
	a.status = inflight.Status{Code: "200", Failure: resp.StatusCode >= http.StatusInternalServerError}
	if resp.StatusCode != http.StatusOK {
		a.status.Code = strconv.Itoa(resp.StatusCode)
	}
	if a.hop.Failure != nil {
		a.status.Failure = a.hop.Failure(resp)
	}
	// A plain response to a method that used to work means that the endpoint lost its handler.
	isPlain := resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusNotFound
	if a.method != "" && isPlain && a.hop.Service.Calls().Routes.Served(a.method) {
		a.status.Failure = true
	}
	a.recordHistory()
	if writer, ok := a.body.(io.Writer); ok {
		resp.Body = &duplex{a, writer}
		a.upgraded.Store(true)
		a.call.Established()
	} else if strings.HasPrefix(kind, "text/event-stream") {
		a.call.EventStream()
	} else if a.body == http.NoBody {
		a.end(inflight.Completed, a.status) // callers often leave an empty body open
		a.releaseContext()
	}
}

func isDocument(req *http.Request, resp *http.Response) bool {
	return resp.StatusCode == http.StatusOK && reqkind.IsHTML(resp) && !reqkind.Of(req).Code
}

func (a *attempt) Read(p []byte) (int, error) {
	// A read that starts after the context ended is not waiting for the endpoint.
	if a.Req.Context().Err() == nil {
		a.call.Blocked(true)
	}
	n, err := a.body.Read(p)
	if n > 0 {
		a.received.Store(true)
		if a.inspection != nil && a.inspection.body != nil {
			a.inspection.body.Add(p[:n])
		}
	}
	if err != nil && a.resetEndsRejection(err) {
		err = io.EOF
	}
	eof := err == io.EOF //nolint:errorlint // a wrapped EOF is a broken connection
	if err == nil || eof && n > 0 {
		a.call.Blocked(false)
		if a.grpc && n > 0 {
			a.call.Established()
		}
	}
	// Callers may stop reading after the trailer frame.
	if a.web != nil && !a.web.done && a.web.scan(p[:n]) {
		fields, readable := a.web.fields()
		a.status.Unreadable = !readable
		a.endGRPC(fields)
	}
	switch {
	case err == nil, eof && a.upgraded.Load(): // half-closed: the caller may still write
		return n, err
	case eof && a.web != nil && a.web.done: // already ended
	case eof && a.grpc:
		a.endGRPC(a.Resp.Trailer)
	case eof && a.status.Failure && a.upload.failure() != nil:
		a.end(inflight.CallerError, a.status)
	case eof:
		a.end(inflight.Completed, a.status)
	default:
		if result := a.end(a.ending(inflight.Broken), a.status); result.Aborted != nil {
			err = result.Aborted
		}
	}
	a.releaseContext()
	return n, err
}

// BufferedBody is a response body that reads ahead. A transport may return one.
type BufferedBody interface {
	// Buffered returns the number of bytes that can be read without waiting.
	Buffered() int
}

// Buffered reports whether the next read of a body that a Hop has returned is known not to wait.
func Buffered(body io.Reader) bool {
	a, ok := body.(*attempt)
	if !ok {
		return false
	}
	buffered, ok := a.body.(BufferedBody)
	return ok && buffered.Buffered() > 0 || a.body == http.NoBody
}

// resetEndsRejection reports whether err is the regular end of an error response that lasts
// until its connection closes. Closing with an unread upload resets the connection.
func (a *attempt) resetEndsRejection(err error) bool {
	r := a.Resp
	rejectsUpload := reqkind.HasBody(a.Req) && r.StatusCode >= http.StatusBadRequest
	lastsUntilClose := r.ProtoMajor == 1 && r.ContentLength < 0 && len(r.TransferEncoding) == 0
	return rejectsUpload && lastsUntilClose && errors.Is(err, syscall.ECONNRESET)
}

func (a *attempt) Close() error {
	a.end(inflight.Cancelled, a.status)
	defer a.recycle()
	defer a.releaseContext()
	return a.body.Close()
}

// endGRPC ends the attempt with the grpc-status in fields.
func (a *attempt) endGRPC(fields http.Header) {
	if a.status.Unreadable {
		a.end(inflight.Completed, a.status)
		return
	}
	number, err := strconv.ParseUint(fields.Get("Grpc-Status"), 10, 32)
	code := codes.Code(number)
	if err != nil {
		code = codes.Unknown
	}
	if code == codes.DeadlineExceeded || code == codes.Canceled {
		if how := a.ending(inflight.Completed); how != inflight.Completed {
			a.call.Blocked(true) // the endpoint only echoed the caller's deadline
			a.end(how, a.status)
			return
		}
	}
	routes := &a.hop.Service.Calls().Routes
	if code == codes.OK {
		if a.Purpose.Allows(purpose.ReportActivity) {
			routes.MarkServed(a.method)
		}
	} else if code == codes.Unimplemented && a.hop.Inbound != nil && !routes.Served(a.method) {
		a.end(inflight.CallerError, a.status) // outside clients can send any method name
		return
	}
	status := inflight.GRPCStatus(code)
	if a.hop.Failure != nil {
		resp := *a.Resp // a proxy would forward trailers that were added to the original
		resp.Trailer = fields
		status.Failure = a.hop.Failure(&resp)
	}
	a.end(inflight.Completed, status)
}

// duplex is the body of a 101 response.
type duplex struct {
	*attempt
	io.Writer
}

// CloseWrite half-closes the connection.
func (d *duplex) CloseWrite() error {
	if conn, ok := d.Writer.(interface{ CloseWrite() error }); ok {
		return conn.CloseWrite()
	}
	return errors.ErrUnsupported
}

// hasGRPCStatus reports whether a response is evaluated by its gRPC status. A gRPC-Web
// response without a body may lack a content type.
func hasGRPCStatus(resp *http.Response) bool {
	kind := reqkind.ContentType(resp.Header)
	return resp.StatusCode == http.StatusOK && (reqkind.IsGRPC(kind) || reqkind.IsGRPCWeb(kind)) ||
		resp.Request != nil && reqkind.IsGRPCWeb(reqkind.ContentType(resp.Request.Header)) && resp.Header.Get("Grpc-Status") != ""
}

var grpcTimeoutUnits = map[byte]string{'H': "h", 'M': "m", 'S': "s", 'm': "ms", 'u': "us", 'n': "ns"}

// grpcDeadline returns when a request's grpc-timeout elapses, or the zero time. It
// errs early, because the client started its timer before the request got here.
func grpcDeadline(h http.Header) time.Time {
	value := h.Get("Grpc-Timeout")
	if value == "" {
		return time.Time{}
	}
	last := len(value) - 1
	timeout, err := time.ParseDuration(value[:last] + grpcTimeoutUnits[value[last]])
	if err != nil {
		return time.Time{}
	}
	return time.Now().Add(timeout - min(timeout/10, 50*time.Millisecond))
}
