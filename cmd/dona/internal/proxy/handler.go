package proxy

import (
	"bufio"
	"cmp"
	"context"
	"net"
	"net/http"
	"runtime"
	"strconv"
	"time"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/ingress"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
)

// statusClientClosed is logged, as by nginx, when the client left before a response.
const statusClientClosed = 499

// handle has a small frame, so that the stack of a new goroutine does not grow before reserveStack.
func (s *Server) handle(w http.ResponseWriter, r *http.Request) {
	if r.ProtoMajor == 2 {
		reserveStack()
	}
	s.serveRequest(w, r)
}

func (s *Server) serveRequest(rw http.ResponseWriter, r *http.Request) {
	if s.membership != nil && s.membership.answerOwnScrape(rw, r) {
		return
	}
	uploads := r.ContentLength != 0 && hop.Arrived(r.Body, r.ContentLength) == nil
	w := s.newResponse(rw, r, uploads)
	defer w.finish()
	if s.membership != nil {
		w.fromMonitor = s.membership.noteRequest(r)
	} else {
		w.fromMonitor = isShipCheck(r)
	}
	// A gRPC stream may be quiet for long and has no meaningful total size.
	if uploads && !w.grpc {
		w.upload = &upload{body: r.Body, control: http.NewResponseController(rw), timeout: s.config.ClientTimeout}
		r = r.WithContext(r.Context()) // a copy: net/http inspects the original body
		r.Body = w.upload
	}
	if w.overloaded() {
		w.Header().Set("Retry-After", "1")
		w.reject(http.StatusServiceUnavailable, "overloaded", "too many requests in progress\n")
		return
	}
	if uploads && r.ProtoMajor == 2 {
		body := &unreadBody{ReadCloser: r.Body, stream: rw, stalled: &s.stalled}
		r.Body = body
		defer body.detach()
	}
	router := s.routerFor(r.Host)
	if router == nil {
		w.rejectRemovedSite()
		return
	}
	if w.upload != nil {
		if limit := s.config.MaxBodyBytes; limit > 0 && r.ContentLength > limit {
			w.rejectTooLarge()
			return
		} else if limit > 0 {
			r.Body = http.MaxBytesReader(nil, r.Body, limit)
		}
		if s.buffers.limit > 0 {
			reserved, ok := s.buffers.fill(w, r)
			defer s.buffers.release(reserved)
			if !ok {
				return
			}
		}
	}
	if r.ProtoMajor == 2 && r.ContentLength == 0 && !w.grpc {
		stream := newHTTP2Stream(r)
		defer context.AfterFunc(r.Context(), stream.ctx.abort)()
		r = &stream.request
	}
	router.Forward(w, r, &w.result)
	if w.compressor != nil && w.compressor.end() != nil {
		panic(http.ErrAbortHandler)
	}
	w.complete = true
}

// newResponse keeps a temporary copy of the response out of the frame of serveRequest, which stays on
// the stack while the request waits.
func (s *Server) newResponse(rw http.ResponseWriter, r *http.Request, uploads bool) (w *response) {
	if own, ok := rw.(*http1Response); ok && !uploads { // an upload can outlive its request
		w = &own.record
	} else {
		w = new(response)
	}
	*w = response{ResponseWriter: rw, server: s, request: r, start: time.Now(), grpc: ingressrule.IsGRPC(r)}
	return w
}

// A router forwards a request, and describes what became of it.
type router interface {
	Forward(http.ResponseWriter, *http.Request, *ingress.Result)
}

// routerFor returns nil for the name of a removed site.
func (s *Server) routerFor(host string) router {
	if s.inbound != nil {
		return s.inbound
	}
	if s.call != nil {
		return s.call
	}
	if site := s.ingressFor(host); site != nil {
		return site
	}
	return nil
}

// http2Stream is a request whose context lets the ingress reuse its state.
type http2Stream struct {
	request http.Request
	ctx     connContext
}

// newHTTP2Stream is not inlined, which would put a Request on the stack of every connection.
//
//go:noinline
func newHTTP2Stream(r *http.Request) *http2Stream {
	stream := &http2Stream{ctx: connContext{Context: r.Context(), cancel: func() {}}}
	stream.request = *r.WithContext(&stream.ctx)
	return stream
}

// reserveStack grows the new goroutine of an HTTP/2 stream once, while it has few frames to copy.
//
//go:noinline
func reserveStack() {
	var space [5 << 10]byte
	runtime.KeepAlive(&space)
}

// response is the ResponseWriter of one request. It records what was sent.
type response struct {
	http.ResponseWriter
	server  *Server
	request *http.Request
	upload  *upload // nil without a request body, and for gRPC
	grpc    bool
	start   time.Time

	fromMonitor bool // a scrape or a probe of a joined listener, or the last request of dona ship
	charge      streamCharge

	compressor *compressor // nil if the body is forwarded unchanged

	result    ingress.Result
	status    int
	bytes     int64
	unflushed bool // the HTTP/2 stream may have buffered data
	complete  bool // the handler was not aborted
}

func (w *response) rejectTooLarge() {
	w.reject(http.StatusRequestEntityTooLarge, "body_too_large", "request body too large\n")
}

func (w *response) WriteHeader(status int) {
	if status >= http.StatusOK {
		w.status = status
		h := w.Header()
		if _, set := h["Content-Type"]; !set {
			h["Content-Type"] = nil // prevents content sniffing
		}
		// On a connection that it will reuse, net/http discards the rest of the request
		// body before it responds, which would corrupt a bidirectional stream.
		// For HTTP/2, it turns the header into GOAWAY.
		if w.server.stopping.Load() || w.server.membership.withdrawn() || w.request.ProtoMajor == 1 && (w.uploading() || w.ambiguous()) {
			h.Set("Connection", "close")
		} else if w.server.inbound != nil && w.request.ProtoMajor == 1 {
			h["Keep-Alive"] = keepAlive
		}
		if w.server.config.Compress && !w.grpc {
			w.compressor = newCompressor(w)
		}
		if w.compressor != nil {
			w.compressor.begin()
			return
		}
	}
	w.ResponseWriter.WriteHeader(status)
}

// ambiguous reports whether the request may have had both Content-Length and
// Transfer-Encoding, after which RFC 9112 requires closing. net/http hides the former.
func (w *response) ambiguous() bool {
	_, strict := w.ResponseWriter.(*http1Response)
	return !strict && w.request.ContentLength < 0
}

func (w *response) Unwrap() http.ResponseWriter { return w.ResponseWriter }

func (w *response) uploading() bool { return w.upload != nil && !w.upload.complete.Load() }

func (w *response) Write(p []byte) (int, error) {
	if w.compressor != nil {
		return w.compressor.Write(p)
	}
	return w.send(p)
}

// send writes to the client.
func (w *response) send(p []byte) (int, error) {
	if w.request.ProtoMajor == 2 {
		defer w.server.stalled.watch(w.ResponseWriter, w.server.config.ClientTimeout).stop()
		w.unflushed = true
	}
	n, err := w.ResponseWriter.Write(p)
	w.bytes += int64(n)
	return n, err
}

// sentAll reports whether the body has reached its declared length.
func (w *response) sentAll() bool {
	declared := w.Header()["Content-Length"]
	return len(declared) > 0 && declared[0] == string(strconv.AppendInt(make([]byte, 0, 20), w.bytes, 10))
}

func (w *response) FlushError() error {
	if w.compressor != nil {
		w.compressor.stopCollecting()
	}
	if w.unflushed { // flow control does not apply to headers
		defer w.server.stalled.watch(w.ResponseWriter, w.server.config.ClientTimeout).stop()
		w.unflushed = false
	}
	return http.NewResponseController(w.ResponseWriter).Flush()
}

func (w *response) Hijack() (net.Conn, *bufio.ReadWriter, error) {
	conn, buffered, err := http.NewResponseController(w.ResponseWriter).Hijack()
	if err == nil {
		w.status = http.StatusSwitchingProtocols
	}
	return conn, buffered, err
}

// grpcStatus returns the name of the gRPC status, or "" for plain HTTP.
func (w *response) grpcStatus() string {
	if !w.grpc {
		return ""
	}
	h := w.Header()
	code, err := strconv.ParseUint(cmp.Or(h.Get("Grpc-Status"), h.Get(http.TrailerPrefix+"Grpc-Status")), 10, 32)
	if err != nil || codes.Code(code) > codes.Unauthenticated {
		return codes.Unknown.String()
	}
	return codes.Code(code).String()
}

// finish also runs when the ingress aborts the handler.
func (w *response) finish() {
	s, result := w.server, &w.result
	defer s.inFlight.Add(-1)
	if w.compressor != nil {
		w.compressor.release()
	}
	w.charge.release()
	if !w.complete && result.Reason == "" {
		result.Reason = "client_closed" // a write failed
	}
	if result.Reason == "client_closed" && (w.status == 0 || w.grpc && w.Header().Get("Grpc-Status") != "") {
		w.status = statusClientClosed
	}
	elapsed := time.Since(w.start)
	s.metrics.observe(w, elapsed)
	if s.accessLog != nil {
		s.logAccess(w, elapsed)
	}
	if s.stalled.shed.Load() && s.stalled.shed.Swap(false) {
		s.warn("reset stalled HTTP/2 streams, whose unread data takes too much memory")
	}
	switch result.Reason {
	case "overloaded":
		s.warn("request rejected; raise --max-requests or --max-connections")
	case "upstream_timeout":
		s.warn("request failed", "service", result.Service, "endpoint", result.Endpoint.Address, "reason", result.Reason, "error", result.Err,
			"advice", "for long polls or slow pages, raise --upstream-timeout in dona policy set or dona proxy")
	case ingress.ApplicationError:
		s.warn("the application did not respond to a request", "error", result.Err)
	case "no_endpoint", "upstream_error":
		s.warn("request failed", "service", result.Service, "endpoint", result.Endpoint.Address, "reason", result.Reason, "error", result.Err)
	}
	if w.unflushed { // net/http sends the rest after the handler has returned
		_ = http.NewResponseController(w.ResponseWriter).SetWriteDeadline(time.Now().Add(s.config.ClientTimeout))
	}
	if w.upload != nil {
		w.upload.detach()
		sent := w.sentAll()
		if (w.request.ProtoMajor == 1 || sent) && w.uploading() && w.status != http.StatusSwitchingProtocols && (w.complete || w.status != statusClientClosed) {
			w.upload.discard(sent)
		}
	}
}
