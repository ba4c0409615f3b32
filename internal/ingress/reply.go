package ingress

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"strconv"

	"google.golang.org/grpc/codes"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/hop/purpose"
	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/internal/protocol/preview"
	"github.com/dodona-project/dodona/internal/routing/bucket"
	"github.com/dodona-project/dodona/internal/routing/ingressrule"
	"github.com/dodona-project/dodona/sdk/dona/decide"
)

// ingressReply is an error response of the ingress itself. Its text is constant for a
// visitor, so that outside clients learn nothing about services, regions or endpoints.
type ingressReply struct {
	status       int
	code         codes.Code
	reason, text string
}

var (
	replyNoRoute       = &ingressReply{http.StatusNotFound, codes.Unimplemented, "no_route", "no route matches this request"}
	replyBadRequest    = &ingressReply{http.StatusBadRequest, codes.InvalidArgument, "bad_request", "invalid request"}
	replyDotSegments   = &ingressReply{http.StatusBadRequest, codes.InvalidArgument, "bad_request", "the path must not contain . or .. segments"}
	replyTooLarge      = &ingressReply{http.StatusRequestEntityTooLarge, codes.ResourceExhausted, "body_too_large", "request body too large"}
	replyClientTimeout = &ingressReply{http.StatusRequestTimeout, codes.DeadlineExceeded, "client_timeout", "timed out reading the request body"}
	replyClientClosed  = &ingressReply{http.StatusBadGateway, codes.Canceled, "client_closed", "request cancelled"}
	replyNoEndpoint    = &ingressReply{http.StatusServiceUnavailable, codes.Unavailable, "no_endpoint", "no endpoint can serve this request"}
	replyWithdrawn     = &ingressReply{http.StatusServiceUnavailable, codes.Unavailable, "variant_withdrawn", "stream closed; reconnect"}
	replyTimeout       = &ingressReply{http.StatusGatewayTimeout, codes.DeadlineExceeded, "upstream_timeout", "upstream request timed out"}
	replyUpstreamError = &ingressReply{http.StatusBadGateway, codes.Unavailable, "upstream_error", "upstream request failed"}
)

func replyTo(r *http.Request, err error) *ingressReply {
	var denied *decide.DeniedError
	var unavailable *decide.UnavailableError
	var tooLarge *http.MaxBytesError
	var invalid *decide.RequestError
	switch {
	case errors.As(err, &tooLarge):
		return replyTooLarge
	case errors.As(err, &invalid) && (errors.Is(invalid, inflight.ErrUploadStalled) || errors.Is(invalid, os.ErrDeadlineExceeded)):
		return replyClientTimeout
	case invalid != nil, errors.Is(err, bucket.ErrUnit):
		return replyBadRequest
	case errors.Is(err, inflight.ErrTimeout), errors.Is(r.Context().Err(), context.DeadlineExceeded):
		return replyTimeout
	case errors.Is(err, inflight.ErrWithdrawn):
		return replyWithdrawn
	case r.Context().Err() != nil:
		return replyClientClosed
	case errors.Is(err, preview.ErrInvalid):
		return replyPreviewInvalid
	case errors.Is(err, preview.ErrEnded):
		return replyPreviewEnded
	case errors.Is(err, client.ErrNoCanary):
		return replyNoCanary
	case errors.As(err, &denied), errors.As(err, &unavailable), errors.Is(err, client.ErrNoData):
		return replyNoEndpoint
	}
	return replyUpstreamError
}

// failed responds to a request that got no usable response from an endpoint.
func (x *forwarding) failed(w http.ResponseWriter, r *http.Request, err error) {
	reply := replyTo(r, err)
	x.result.Reason, x.result.Err = reply.reason, err
	if x.hop.ServiceTimeout && errors.Is(err, inflight.ErrTimeout) {
		x.result.Err = fmt.Errorf("%w after %s", err, x.hop.Timeout)
	}
	if reply == replyClientClosed && !ingressrule.IsGRPC(r) {
		x.abortHandler() // a client that only half-closed would read the reply
	}
	if x.hop.Purpose == purpose.Preview {
		x.rejectPreview(w, r, reply)
		return
	}
	if x.transparent && errors.As(err, new(*decide.DeniedError)) { // the client is the caller's own application
		reply = &ingressReply{reply.status, reply.code, reply.reason, reply.text + ": " + err.Error()}
	}
	reply.write(w, r, x.result)
}

// abortHandler makes the server close the connection or stream. Without a server, it returns.
func (x *forwarding) abortHandler() {
	if x.Context.Value(http.ServerContextKey) != nil {
		panic(http.ErrAbortHandler)
	}
}

func (e *ingressReply) write(w http.ResponseWriter, r *http.Request, result *Result) {
	result.Reason = e.reason
	h := w.Header()
	if ingressrule.IsGRPC(r) {
		h.Set("Content-Type", "application/grpc")
		e.setGRPCStatus(h)
		w.WriteHeader(http.StatusOK)
		return
	}
	if e.status == http.StatusServiceUnavailable {
		h.Set("Retry-After", "1")
	}
	h.Set("Content-Type", "text/plain; charset=utf-8")
	h.Set("X-Content-Type-Options", "nosniff")
	h.Set("Content-Length", strconv.Itoa(len(e.text)+1))
	w.WriteHeader(e.status)
	_, _ = io.WriteString(w, e.text+"\n")
}

func (e *ingressReply) setGRPCStatus(h http.Header) {
	h.Set("Grpc-Status", strconv.Itoa(int(e.code)))
	h.Set("Grpc-Message", e.text)
}
