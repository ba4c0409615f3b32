package hop

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/hop/reqkind"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// attempt is one HTTP exchange with one endpoint. It also wraps the response body,
// so that the pick lasts as long as the response.
type attempt struct {
	Exchange
	hop  *Hop
	out  http.Request // as the endpoint gets it
	url  url.URL      // with the endpoint's address
	call inflight.Call

	ctx          attemptContext          // used if the request's context is a CancelNotifier
	cancel       context.CancelCauseFunc // used otherwise, unless closesToAbort is set
	upload       *upload                 // nil without a body, or with one in memory
	grpcDeadline time.Time
	connecting   atomic.Bool
	upgraded     atomic.Bool
	received     atomic.Bool // part of the response body has arrived
	overMTLS     bool        // with the client's identity
	refused      bool        // the endpoint refused the connection
	reached      bool        // the endpoint accepted the request, but sent no valid response
	grpcRequest  bool        // the request is gRPC or gRPC-Web
	grpc         bool        // the response is gRPC or gRPC-Web
	web          *webFrames  // nil unless the response is gRPC-Web
	inspection   *inspection // nil unless the response is inspected
	preselected  bool        // the sampler has decided before the request was sent
	selected     bool        // its decision

	borrowsHeader bool // out has the header map of the application, or of an earlier attempt
	closesToAbort bool // closing the response body interrupts a read, and costs less than a context

	body io.ReadCloser
}

var attempts = sync.Pool{New: func() any { return new(attempt) }}

func newAttempt(h *Hop, req *http.Request) *attempt {
	if h.Inbound == nil {
		return &attempt{hop: h, Req: req} // it is never recycled
	}
	a := attempts.Get().(*attempt)
	a.hop, a.Req = h, req
	return a
}

// recycle reuses a closed attempt if no other goroutine can refer to it. That is known only in
// dona proxy, which closes a response once, and only if the transport ran without calling Done.
func (a *attempt) recycle() {
	if a.ctx.Context != nil && a.upload == nil && !a.upgraded.Load() && !a.ctx.watched() {
		*a = attempt{}
		attempts.Put(a)
	}
}

// send makes the attempt. retry reports whether the request, apart from its body,
// may be sent to another endpoint.
func (a *attempt) send(base http.RoundTripper, body io.ReadCloser) (resp *http.Response, retry bool, err error) {
	a.Purpose = a.hop.Purpose
	if base, err = a.chooseTransport(base); err != nil {
		a.Pick.Cancel()
		a.hop.exhausted = true
		closeBody(body)
		return nil, false, err
	}
	out := a.outgoing(body, !isSupplied(base))
	a.hop.Service.renewConnections(base, a.Pick.Endpoint.Address)
	a.hop.Service.Calls().Begin(&a.call)
	if resp, err = a.roundTrip(base, out); err == nil {
		a.hop.Service.Calls().Protocols.Responded(a.call.Duplex)
		a.wrap(resp)
		return resp, false, nil
	}
	err = a.rootCause(err)
	how := a.ending(inflight.Unreachable)
	if invalidRequest(err) || errors.As(err, new(*detourError)) {
		how = inflight.CallerError
		a.Pick.Cancel() // nothing was sent
	}
	var op *net.OpError
	unsent := a.connecting.Load() || errors.As(err, &op) && op.Op == "dial"
	if a.overMTLS {
		unsent = unsent || mtls.RejectedCertificate(err)
		err = mtls.Explain(a.hop.Service.BlameOwnSVID(err), a.hop.Service.Name())
	}
	// With TLS, other errors may come from the handshake.
	a.reached = !unsent && (out.URL.Scheme != "https" || errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || strings.Contains(err.Error(), "malformed"))
	a.hop.exhausted = how == inflight.Unreachable && inflight.Exhausted(err)
	blameless := a.hop.exhausted || how == inflight.Unreachable && a.wrongProtocol(err, unsent)
	if blameless {
		a.Pick.Cancel() // so that end reports nothing
	}
	result := a.end(how, inflight.Status{})
	a.releaseContext()
	switch {
	case errors.Is(result.Aborted, inflight.ErrUploadStalled), how == inflight.Unreachable && result.Class == inflight.Unreported:
		return nil, false, &decide.RequestError{Err: inflight.ErrUploadStalled}
	case result.Aborted != nil:
		return nil, false, result.Aborted
	case a.upload.failure() != nil:
		return nil, false, &decide.RequestError{Err: a.upload.failure()}
	case how == inflight.CallerError:
		return nil, false, &decide.RequestError{Err: err}
	}
	if how == inflight.Unreachable && unsent && !blameless {
		a.refused = inflight.Refused(err)
		a.Pick.Unreachable(a.refused)
	}
	return nil, how == inflight.Unreachable && (unsent || safeMethod(a.Req.Method)), err
}

// wrongProtocol reports whether an endpoint rejected an outside client's choice of protocol.
// With TLS, it does so during the handshake.
func (a *attempt) wrongProtocol(err error, unsent bool) bool {
	rejected := !unsent && a.out.Context().Err() == nil || strings.Contains(err.Error(), "no application protocol")
	return rejected && a.hop.Inbound != nil && a.hop.Service.Calls().Protocols.Unsupported(a.call.Duplex)
}

// outgoing prepares the tracked call and the request for the endpoint. ownTransport means that the
// application has not supplied the transport.
func (a *attempt) outgoing(body io.ReadCloser, ownTransport bool) *http.Request {
	h, req, ctx := a.hop, a.Req, a.Req.Context()
	a.call.Endpoint, a.call.Variant, a.call.Timeout = a.Pick.Endpoint.ID, a.Pick.Endpoint.Variant, h.Timeout
	a.call.Preview = a.Purpose == purpose.Preview
	a.call.NoUploadTimeout = h.NoUploadTimeout
	a.call.Address, a.call.Region, a.call.Version = a.Pick.Endpoint.Address, a.Pick.Endpoint.Region, a.Pick.Version()
	uploads := reqkind.HasBody(req) && !inMemory(req) && Arrived(body, req.ContentLength) == nil
	a.call.Aborter = a // any stream ends when its caller loses access
	_, notifies := ctx.(CancelNotifier)
	onlyResponseIsAborted := h.Timeout == 0 && !uploads
	switch {
	case notifies && h.Inbound != nil:
		a.ctx.Context, ctx = ctx, &a.ctx
	case ownTransport && h.Inbound == nil && onlyResponseIsAborted:
		a.closesToAbort = true
	default:
		ctx, a.cancel = context.WithCancelCause(ctx)
	}
	routes, kind := &h.Service.Calls().Routes, reqkind.ContentType(req.Header)
	if a.grpcRequest = reqkind.IsGRPC(kind) || reqkind.IsGRPCWeb(kind); a.grpcRequest {
		a.method, a.grpcDeadline = req.URL.Path, grpcDeadline(req.Header)
		a.call.Duplex, a.call.Route = reqkind.IsGRPC(kind), routes.GRPC(a.method)
	} else {
		a.call.Route = routes.HTTP(req.Method, req.URL.Path)
	}
	usesTLS := a.overMTLS || req.URL.Scheme == "https"
	usesHandshaker := ownTransport && (a.overMTLS || h.Inbound != nil)
	if usesTLS && !usesHandshaker && !safeMethod(req.Method) {
		// The handshake errors of net/http have no type that shows that nothing was sent.
		ctx = httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{
			GetConn: func(string) { a.connecting.Store(true) },
			GotConn: func(httptrace.GotConnInfo) { a.connecting.Store(false) },
		})
	}
	a.out = *req.WithContext(ctx)
	out := &a.out
	a.borrowsHeader = h.Inbound == nil || h.sent // an earlier attempt may still be reading the map
	h.sent = true
	if !ownTransport {
		a.writableHeader() // the application's base transport may add to it
	}
	a.setUnitHeader()
	if reqkind.IsGRPCWeb(kind) && routes.InRollout() {
		a.writableHeader().Del("Accept-Encoding") // a compressed body would hide the status
	}
	a.prepareInspection()
	if out.Host == "" {
		out.Host = req.URL.Host
	}
	a.url = *req.URL
	a.url.Host = a.Pick.Endpoint.Address
	if a.overMTLS && a.url.Scheme == "http" {
		a.url.Scheme = "https"
	}
	out.URL, out.Body = &a.url, body
	if uploads {
		a.upload = &upload{body: body, call: &a.call, ctx: ctx}
		if len(req.TransferEncoding) == 0 { // chunked encoding overrides ContentLength
			a.upload.length = req.ContentLength
		}
		out.Body = a.upload
	}
	return out
}

// writableHeader returns the header for the endpoint. It copies a borrowed one first.
func (a *attempt) writableHeader() http.Header {
	if a.borrowsHeader {
		a.borrowsHeader = false
		a.out.Header = a.out.Header.Clone()
	}
	return a.out.Header
}

// Abort implements inflight.Aborter.
func (a *attempt) Abort(cause error) {
	a.cancelContext(cause)
	// Cancelling interrupts neither an upgraded connection nor a request body read.
	switch {
	case a.upgraded.Load(), a.closesToAbort:
		go closeBody(a.body)
	case a.upload == nil:
	case a.hop.Inbound == nil:
		go closeBody(a.upload)
	case errors.Is(cause, inflight.ErrUploadStalled):
		a.hop.interruptUpload()
	}
}

func (a *attempt) releaseContext() { a.cancelContext(nil) }

func (a *attempt) cancelContext(cause error) {
	if a.cancel != nil {
		a.cancel(cause)
	} else if a.ctx.Context != nil {
		a.ctx.cancel(cause)
	}
}

// ending returns how the caller's side ended the attempt, or otherwise if it did not.
func (a *attempt) ending(otherwise inflight.Ending) inflight.Ending {
	how, interrupted := inflight.Interrupted(a.Req.Context())
	if a.upload.failure() != nil {
		if !a.call.Duplex {
			return inflight.CallerError
		}
		interrupted = true // a gRPC caller cancels by resetting its stream
	}
	select {
	case <-a.Req.Cancel: //nolint:staticcheck // deprecated, but callers still cancel with it
		interrupted = true
	default:
	}
	switch {
	case !a.grpcDeadline.IsZero() && time.Until(a.grpcDeadline) <= 0:
		if a.hop.Inbound != nil {
			return inflight.Cancelled // outside clients must not be able to cause failures
		}
		return inflight.Expired
	case interrupted:
		return how
	}
	return otherwise
}

func (a *attempt) end(how inflight.Ending, status inflight.Status) inflight.Result {
	result, first := a.call.End(how, status)
	if !first {
		return result
	}
	if a.pageMovedOn(result) {
		result.Class = inflight.Unreported
	}
	switch {
	case a.Purpose.Allows(purpose.ReportOutcome):
		sample := a.sample(how == inflight.Completed)
		if a.CacheMiss {
			a.Pick.Discard()
			break
		}
		a.noteForTests(result, sample)
		if result.Class == inflight.Abandoned {
			a.reportUncounted(result, sample)
		}
		if hooks := a.hop.Hooks; hooks != nil {
			hooks.Report(&a.Exchange, result, sample)
		} else {
			a.Pick.ReportSample(result, sample)
		}
	case a.Purpose == purpose.Opinion:
		if a.Resp != nil && result.Class != inflight.Failed { // a copy's body may be left unread
			result.Class = inflight.Succeeded
		}
		sample := a.sample(how == inflight.Completed)
		a.noteForTests(result, sample)
		a.EndUncounted(result, sample)
	default:
		a.Pick.Discard()
	}
	return result
}

// visitorPatience is the shortest wait after which a person could give up on a request.
const visitorPatience = time.Second

// pageMovedOn reports whether a page has cancelled a read that it no longer needs, such as a
// prefetch when its tab closes, or a search after the next key.
func (a *attempt) pageMovedOn(result inflight.Result) bool {
	cancelledEarly := result.Class == inflight.Abandoned && result.Latency < visitorPatience
	return cancelledEarly && reqkind.IsRead(a.Req) && reqkind.IsFromBrowserPage(a.Req)
}

func safeMethod(method string) bool {
	switch method {
	case "", http.MethodGet, http.MethodHead, http.MethodOptions, http.MethodTrace:
		return true
	}
	return false
}
