package client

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

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/purpose"
	"github.com/dodona-project/dodona/internal/client/reqkind"
	"github.com/dodona-project/dodona/internal/protocol/proxyhooks"
)

// wrap makes the attempt the body of its response.
func (a *attempt) wrap(resp *http.Response) {
	kind := contentType(resp.Header)
	if a.hop.visit != nil || a.pick.assigned.use != notSampled { // otherwise, do not wait for the body
		a.isScript = runsAsScript(a.req, resp)
	}
	a.cacheMiss = a.rejectsPersistedQuery(resp)
	if v := a.hop.visit; v != nil {
		v.IsScript, v.cacheMiss = a.isScript, a.cacheMiss
	}
	a.resp, a.body = resp, resp.Body
	a.call.Responded(resp.ContentLength < 0)
	resp.Body = a
	if a.pick.assigned.use != notSampled {
		a.notePage()
	}
	if a.inspection != nil && a.inspection.body != nil {
		a.inspection.body.Begin(resp)
	}
	mayBeGRPC := a.grpcRequest || isGRPC(kind) || isGRPCWeb(kind) // saves two header lookups
	if a.grpc = mayBeGRPC && hasGRPCStatus(resp); a.grpc {
		a.status = inflight.GRPCStatus(codes.OK)
		switch {
		case resp.Header.Get("Grpc-Status") != "", a.body == http.NoBody:
			a.endGRPC(resp.Header)
		case !isGRPCWeb(kind):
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
	if a.hop.failure != nil {
		a.status.Failure = a.hop.failure(resp)
	}
	// A plain response to a method that used to work means that the endpoint lost its handler.
	if a.method != "" && (resp.StatusCode == http.StatusOK || resp.StatusCode == http.StatusNotFound) && a.hop.service.calls.Routes.Served(a.method) {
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

func (a *attempt) Read(p []byte) (int, error) {
	// A read that starts after the context ended is not waiting for the endpoint.
	if a.req.Context().Err() == nil {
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
		a.endGRPC(a.resp.Trailer)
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

// buffered reports whether the next read is known not to wait.
func (a *attempt) buffered() bool {
	body, ok := a.body.(proxyhooks.BufferedBody)
	return ok && body.Buffered() > 0 || a.body == http.NoBody
}

// resetEndsRejection reports whether err is the regular end of an error response that lasts
// until its connection closes. Closing with an unread upload resets the connection.
func (a *attempt) resetEndsRejection(err error) bool {
	r := a.resp
	rejectsUpload := reqkind.HasBody(a.req) && r.StatusCode >= http.StatusBadRequest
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
	if routes := &a.hop.service.calls.Routes; code == codes.OK {
		if a.purpose.Allows(purpose.ReportActivity) {
			routes.MarkServed(a.method)
		}
	} else if code == codes.Unimplemented && a.hop.inbound != nil && !routes.Served(a.method) {
		a.end(inflight.CallerError, a.status) // outside clients can send any method name
		return
	}
	status := inflight.GRPCStatus(code)
	if a.hop.failure != nil {
		resp := *a.resp // a proxy would forward trailers that were added to the original
		resp.Trailer = fields
		status.Failure = a.hop.failure(&resp)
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

func contentType(h http.Header) string {
	if values := h["Content-Type"]; len(values) > 0 {
		return values[0]
	}
	return ""
}

// hasGRPCStatus reports whether a response is evaluated by its gRPC status. A gRPC-Web
// response without a body may lack a content type.
func hasGRPCStatus(resp *http.Response) bool {
	kind := contentType(resp.Header)
	return resp.StatusCode == http.StatusOK && (isGRPC(kind) || isGRPCWeb(kind)) ||
		resp.Request != nil && isGRPCWeb(contentType(resp.Request.Header)) && resp.Header.Get("Grpc-Status") != ""
}

// isGRPC excludes gRPC-Web.
func isGRPC(contentType string) bool {
	rest, ok := strings.CutPrefix(contentType, "application/grpc")
	return ok && (rest == "" || rest[0] == '+' || rest[0] == ';')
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
