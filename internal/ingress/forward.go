package ingress

import (
	"context"
	"io"
	"log"
	"maps"
	"net/http"
	"net/http/httptrace"
	"net/http/httputil"
	"net/textproto"
	"net/url"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/hop"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
)

// forwarding is one request on its way through an Ingress. It does the work of
// httputil.ReverseProxy with far fewer allocations, and is also the outbound context.
type forwarding struct {
	context.Context
	hop    siteHop
	result *Result

	transparent bool // see [Ingress.BeTransparent]

	proxied  httputil.ProxyRequest
	out      http.Request
	url      url.URL
	header   http.Header  // of out
	values   []string     // storage for header
	streamed streamedBody // storage for out
	response *http.Response
	visit    *visit // storage; nil until a request is sticky

	mu        sync.Mutex
	responded bool        // informational responses are no longer forwarded
	watched   atomic.Bool // Done was called, so another goroutine may still use the request
}

var forwardings = sync.Pool{New: func() any { return &forwarding{header: http.Header{}} }}

// maxRecycledValues keeps the storage for unusually large headers out of the pool.
const maxRecycledValues = 64

// recycle makes x available to another request, if it was only ever used by the calling
// goroutine. That is known only for the transport of dona proxy.
func (x *forwarding) recycle() {
	_, inProxy := x.Context.(hop.CancelNotifier)
	unshared := inProxy && x.out.Body == nil && !x.watched.Load()
	if unshared && cap(x.values) <= maxRecycledValues {
		clear(x.header)
		clear(x.values)
		if x.visit != nil {
			*x.visit = visit{}
		}
		header, values, visit := x.header, x.values[:0], x.visit
		*x = forwarding{}
		x.header, x.values, x.visit = header, values, visit
		forwardings.Put(x)
	}
}

func (x *forwarding) Done() <-chan struct{} {
	x.watched.Store(true)
	return x.Context.Done()
}

// notifying is a forwarding whose parent context is a CancelNotifier.
type notifying struct{ *forwarding }

var _ hop.CancelNotifier = notifying{}

func (n notifying) OnCancel(f func()) { n.Context.(hop.CancelNotifier).OnCancel(f) }

// traced recognizes the private context key of package httptrace.
var traced = httptrace.WithClientTrace(context.Background(), &httptrace.ClientTrace{})

type forwardingKey struct{}

// ForwardedHeader returns the header with which an Ingress forwards the request of ctx, or nil. It must
// not be kept, and may be modified only while it is unsent.
func ForwardedHeader(ctx context.Context) (header http.Header, unsent bool) {
	x, found := ctx.Value(forwardingKey{}).(*forwarding)
	if !found {
		return nil, false
	}
	return x.proxied.Out.Header, x.hop.Endpoint.Address == ""
}

// Value creates the trace for informational responses only if a transport looks for it.
func (x *forwarding) Value(key any) any {
	if key == (forwardingKey{}) {
		return x
	}
	if traced.Value(key) == nil || ingressrule.IsGRPC(&x.out) { // gRPC has no informational responses
		return x.Context.Value(key)
	}
	return httptrace.WithClientTrace(x.Context, &httptrace.ClientTrace{Got1xxResponse: x.inform}).Value(key)
}

func (x *forwarding) inform(status int, header textproto.MIMEHeader) error {
	x.mu.Lock()
	defer x.mu.Unlock()
	// The server sends 100 Continue itself, when the body is first read. HTTP/1.0 has no such responses.
	if w := x.hop.Inbound; !x.responded && status != http.StatusContinue && x.proxied.In.ProtoAtLeast(1, 1) {
		copyEndToEnd(w.Header(), http.Header(header))
		w.WriteHeader(status)
		clear(w.Header())
	}
	return nil
}

// send forwards the outbound request and sets x.response.
func (x *forwarding) send(upstream *ingressUpstream, config *Config) (err error) {
	req, base := x.proxied.Out, upstream.HTTP1
	if x.usesHTTP2(config.HTTP2) {
		base = upstream.HTTP2
	}
	switch {
	case x.hop.Purpose == purpose.Preview:
		x.response, err = x.sendPreview(base, req, config) //nolint:bodyclose // relay or switchProtocols closes it
	case config.Sticky, config.StickyBrowsers && x.hop.site.needsSticky(req):
		if x.visit == nil {
			x.visit = new(visit)
		}
		x.response, err = x.hop.sendSticky(base, req, x.visit, config) //nolint:bodyclose // the same
	default:
		x.response, err = x.hop.sendObserved(base, req) //nolint:bodyclose // the same
	}
	x.result.Endpoint = x.hop.Endpoint
	return x.received(err)
}

func (x *forwarding) usesHTTP2(always bool) bool {
	req := x.proxied.Out
	keepsHTTP2 := x.transparent && req.ProtoMajor == 2
	wanted := always || keepsHTTP2 || ingressrule.IsGRPC(req)
	return wanted && len(req.Header["Upgrade"]) == 0
}

// received ends the wait for x.response, and returns err.
func (x *forwarding) received(err error) error {
	x.mu.Lock()
	x.responded = true
	x.mu.Unlock()
	if err != nil {
		return err
	}
	// An HTTP/2 transport does not notice cancellation while it reads the request body.
	isHTTP2 := x.out.ProtoMajor == 2 && x.response.ProtoMajor == 2
	out := x.response.Request
	isUploading := out != nil && out.Body != nil && !x.streamed.ended.Load()
	if isHTTP2 && isUploading {
		context.AfterFunc(out.Context(), func() { closeBody(out.Body) })
	}
	return nil
}

// respond gives the client x.response. x must not be used afterwards.
func (x *forwarding) respond(w http.ResponseWriter, errorLog *log.Logger) {
	if x.response.StatusCode == http.StatusSwitchingProtocols {
		x.switchProtocols(w, errorLog)
		return
	}
	x.relay(w)
	x.recycle()
}

// switchProtocols has httputil.ReverseProxy validate a 101 response and relay the connection.
func (x *forwarding) switchProtocols(w http.ResponseWriter, errorLog *log.Logger) {
	defer closeBody(x.response.Body)
	proxy := httputil.ReverseProxy{Rewrite: func(*httputil.ProxyRequest) {}, Transport: x, ErrorHandler: x.failed, ErrorLog: errorLog}
	req := *x.proxied.Out
	req.Trailer = nil // the upload may still write to it
	proxy.ServeHTTP(upgradeWriter{w}, &req)
}

// RoundTrip gives switchProtocols the response that has already arrived.
func (x *forwarding) RoundTrip(*http.Request) (*http.Response, error) { return x.response, nil }

// relay copies the response to the client.
func (x *forwarding) relay(w http.ResponseWriter) {
	resp, header := x.response, w.Header()
	defer closeBody(resp.Body)
	copyEndToEnd(header, resp.Header)
	if resp.StatusCode == http.StatusNoContent {
		delete(header, "Content-Length") // HTTP/2 clients reject a length without a body
	} else if resp.StatusCode == http.StatusUpgradeRequired && x.proxied.In.ProtoMajor == 1 && len(resp.Header["Upgrade"]) > 0 {
		header["Connection"], header["Upgrade"] = []string{"Upgrade"}, resp.Header["Upgrade"]
	}
	announced := slices.Collect(maps.Keys(resp.Trailer))
	if len(announced) > 0 {
		header.Add("Trailer", strings.Join(announced, ", "))
	}
	w.WriteHeader(resp.StatusCode)
	if err := x.copyBody(w); err != nil {
		x.abortHandler()
		return
	}
	if len(resp.Trailer) > 0 {
		_ = http.NewResponseController(w).Flush() // or net/http would add a Content-Length
	}
	for name, values := range resp.Trailer {
		if len(resp.Trailer) != len(announced) || !slices.Contains(announced, name) {
			name = http.TrailerPrefix + name
		}
		header[name] = append(header[name], values...)
	}
}

// flushDelay is how long a part of a response of known length waits for the next part.
const flushDelay = 10 * time.Millisecond

// readBody flushes w if the read has to wait. A response that arrived whole is not flushed early.
func (x *forwarding) readBody(w http.ResponseWriter, p []byte, stream bool) (int, error) {
	if stream {
		_ = http.NewResponseController(w).Flush() // the next write fails too
	} else if !isBuffered(x.response.Body) {
		flushed := make(chan error, 1)
		timer := time.AfterFunc(flushDelay, func() { flushed <- http.NewResponseController(w).Flush() })
		defer func() {
			if !timer.Stop() {
				<-flushed //nolint:errcheck // the next write fails too
			}
		}()
	}
	return x.response.Body.Read(p)
}

// isBuffered reports whether the next read is known not to wait.
func isBuffered(body io.Reader) bool {
	if direct, ok := body.(hop.BufferedBody); ok {
		return direct.Buffered() > 0
	}
	return body == http.NoBody || hop.Buffered(body)
}

func (x *forwarding) copyBody(w http.ResponseWriter) error {
	resp := x.response
	events := strings.HasPrefix(reqkind.ContentType(resp.Header), "text/event-stream")
	buffer := getBuffer(events || 0 <= resp.ContentLength && resp.ContentLength <= 2*smallBuffer)
	defer putBuffer(buffer)
	for {
		n, err := x.readBody(w, buffer, events || resp.ContentLength < 0)
		if n > 0 {
			if _, err := w.Write(buffer[:n]); err != nil {
				return err
			}
		}
		if err == io.EOF { //nolint:errorlint // a wrapped EOF is a broken connection
			return nil
		} else if err != nil {
			if err = x.brokeOff(err); err != nil {
				_ = http.NewResponseController(w).Flush() // the client still gets the status and the partial body
			}
			return err
		}
	}
}

// brokeOff records why a response is incomplete. A gRPC response then ends with a status
// instead of a stream reset, which clients report as INTERNAL and do not retry.
func (x *forwarding) brokeOff(err error) error {
	reply := replyTo(x.proxied.Out, err)
	x.result.Reason, x.result.Err = reply.reason, err
	if !ingressrule.IsGRPC(x.proxied.Out) {
		return err
	}
	x.response.Trailer = http.Header{}
	reply.setGRPCStatus(x.response.Trailer)
	return nil
}

// borrowBody returns nil, or a body that the caller must close before its handler returns. An HTTP/2
// transport has to close the real body, to end a stream whose client is not sending.
func (x *forwarding) borrowBody() io.Closer {
	if _, arrived := x.out.Body.(*hop.ArrivedBody); arrived || x.out.Body == nil {
		return nil
	}
	if x.out.ProtoMajor == 2 {
		x.streamed.ReadCloser, x.out.Body = x.out.Body, &x.streamed
		return nil
	}
	x.out.Body = &borrowedBody{Reader: x.out.Body}
	return x.out.Body
}

// streamedBody is an HTTP/2 request body.
type streamedBody struct {
	io.ReadCloser
	ended atomic.Bool // no further read can block
}

func (b *streamedBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	b.ended.Store(err != nil)
	return n, err
}

// borrowedBody is an HTTP/1 request body that the server closes. Closing it from the
// transport would block until the client has sent the rest.
type borrowedBody struct {
	io.Reader
	closed atomic.Bool
}

func (b *borrowedBody) Read(p []byte) (int, error) {
	if b.closed.Load() {
		return 0, http.ErrBodyReadAfterClose
	}
	return b.Reader.Read(p)
}

func (b *borrowedBody) Close() error {
	b.closed.Store(true)
	return nil
}
