// Package httpapi serves the host's API over HTTP: the operator RPCs, OFREP, and access
// control for the metrics and /v1 routes. Every request goes through an [admission.Guard].
// Package api creates the [Handler] and registers the same services as on its gRPC server.
package httpapi

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect/v2"
	"connectrpc.com/connect/v2/connecthttp"
	"connectrpc.com/connect/v2/connectproto"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/api/admission"
	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/internal/spec/limits"
)

const (
	jsonType        = "application/json"
	bearerChallenge = `Bearer realm="dona"`
	envelopeBytes   = 5 // precede a message in the gRPC and Connect streaming protocols
)

// Handler serves the operator RPCs at /<service>/<method>, with the Connect, gRPC and
// gRPC-Web protocols. Register all services before the first request.
type Handler struct {
	guard   *admission.Guard
	traces  stats.Handler
	errors  *connecthttp.ErrorWriter
	connect *http.ServeMux // gets the requests that ServeHTTP has authenticated and read
	methods map[string]*methodHandler
}

// New returns a handler without services. traces may be nil.
func New(guard *admission.Guard, traces stats.Handler) *Handler {
	return &Handler{guard: guard, traces: traces, errors: connecthttp.NewErrorWriter(), connect: http.NewServeMux(), methods: map[string]*methodHandler{}}
}

type methodHandler struct {
	*Handler
	name    string
	service any
	unary   grpc.MethodHandler
	stream  grpc.StreamHandler // set instead of unary
}

// callState carries a request's state through the Connect handler.
type callState struct {
	client      admission.Client
	header      http.Header
	replyHeader http.Header
	control     *http.ResponseController
}

type callStateKey struct{}

// RegisterService adds the methods of a service that an admin may call.
func (h *Handler) RegisterService(desc *grpc.ServiceDesc, service any) {
	server := connect.NewServer()
	add := func(name string, unary grpc.MethodHandler, stream grpc.StreamHandler) {
		m := &methodHandler{Handler: h, name: "/" + desc.ServiceName + "/" + name, service: service, unary: unary, stream: stream}
		if !h.guard.Rule(m.name, &authz.Caller{Roles: adminRole}).Allowed {
			return
		}
		spec := connect.Spec{Procedure: m.name, StreamType: connect.StreamTypeUnary}
		if stream != nil {
			spec.StreamType = connect.StreamTypeServer
		}
		server.Register(connect.Method{Spec: spec, Handler: m.serveConnect})
		h.methods[m.name] = m
	}
	for _, m := range desc.Methods {
		add(m.MethodName, m.Handler, nil)
	}
	for _, s := range desc.Streams {
		if !s.ClientStreams {
			add(s.StreamName, nil, s.Handler)
		}
	}
	connecthttp.Mount(h.connect, server,
		connecthttp.WithCodecs(codec("proto"), codec("json"), codec("json; charset=utf-8")),
		connecthttp.WithCompressors(),   // none, so that the body size limits the message size
		connecthttp.WithReadMaxBytes(0), // readBody has applied the method's own limit
	)
}

// ServeHTTP authenticates a request before it reads the body.
func (h *Handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	m := h.methods[r.URL.Path]
	if m == nil {
		h.fail(w, r, http.StatusNotFound, status.Errorf(codes.Unimplemented, "%s is not served on the HTTP listener", limits.Quote(r.URL.Path)))
		return
	}
	c, err := h.guard.Authenticate(r)
	if err != nil {
		h.fail(w, r, 0, h.guard.Reject(m.name, err))
		return
	}
	rule := h.guard.Rule(m.name, c.Caller)
	body, code, err := readBody(w, r, min(rule.MaxBytes, h.guard.MaxMessageBytes()))
	if err != nil {
		h.fail(w, r, code, h.guard.Reject(m.name, err))
		return
	}
	call := &callState{client: c, header: r.Header, replyHeader: w.Header(), control: http.NewResponseController(w)}
	deadline := time.Now().Add(rule.Timeout + h.guard.SendTimeout())
	if m.stream != nil {
		call.client.Invalidated, deadline = h.guard.WatchCredential(r), time.Time{}
	}
	_ = call.control.SetWriteDeadline(deadline) // replaces the server's, which is too short for watches
	r = r.WithContext(context.WithValue(r.Context(), callStateKey{}, call))
	if m.stream != nil && mediaType(r) == jsonType {
		m.serveLines(w, r, body)
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	h.connect.ServeHTTP(w, r)
}

func mediaType(r *http.Request) string {
	media, _, _ := mime.ParseMediaType(r.Header.Get("Content-Type"))
	return media
}

// enveloped reports whether the request's protocol frames its messages, and so does not
// report errors in the HTTP status.
func enveloped(r *http.Request) bool {
	media := mediaType(r)
	return strings.HasPrefix(media, "application/grpc") || strings.HasPrefix(media, "application/connect+")
}

// readBody returns the body, or an error with its HTTP status.
func readBody(w http.ResponseWriter, r *http.Request, maximum int) (body []byte, code int, err error) {
	limit := int64(maximum)
	switch media := mediaType(r); {
	case r.Method != http.MethodPost:
		w.Header().Set("Allow", http.MethodPost)
		return nil, http.StatusMethodNotAllowed, status.Error(codes.InvalidArgument, "the HTTP method must be POST")
	case !slices.Contains([]string{"", "identity"}, r.Header.Get("Content-Encoding")):
		return nil, http.StatusUnsupportedMediaType, status.Error(codes.InvalidArgument, "Content-Encoding is not supported; send the body uncompressed")
	case enveloped(r):
		limit += envelopeBytes
	case media != jsonType && media != "application/proto":
		return nil, http.StatusUnsupportedMediaType, status.Errorf(codes.InvalidArgument, "Content-Type must be %s, got %s", jsonType, limits.QuoteOrEmpty(media))
	}
	if r.ContentLength <= limit {
		body, err = io.ReadAll(io.LimitReader(r.Body, limit+1))
	}
	switch {
	case err != nil:
		return nil, http.StatusBadRequest, status.Error(codes.InvalidArgument, "the request body is truncated")
	case max(r.ContentLength, int64(len(body))) > limit:
		return nil, http.StatusRequestEntityTooLarge, status.Errorf(codes.ResourceExhausted, "the message is too large: maximum %d bytes", maximum)
	}
	return body, 0, nil
}

func (m *methodHandler) serveConnect(ctx context.Context, _ connect.Spec, stream connect.ServerStream) error {
	var req rawRequest
	if err := stream.Receive(&req); err != nil {
		return err
	}
	serve := m.serveUnary
	if m.stream != nil {
		serve = m.serveStream
	}
	err := serve(ctx, &req, func(reply *response) error { return stream.Send(reply) })
	return connectError(err, ctx.Value(callStateKey{}).(*callState).replyHeader)
}

func (m *methodHandler) serveUnary(ctx context.Context, req *rawRequest, send func(*response) error) error {
	var reply response
	ctx, unreplicated := replication.Track(ctx)
	err := m.serve(ctx, req, func(ctx context.Context, decode func(any) error) (err error) {
		reply.message, err = m.unary(m.service, ctx, decode, nil)
		return err
	})
	if err != nil {
		return err
	}
	if unreplicated.Load() {
		ctx.Value(callStateKey{}).(*callState).replyHeader.Set(protocol.WarningKey, replication.Warning)
	}
	return send(&reply)
}

// serve traces a call and passes it through the guard.
func (m *methodHandler) serve(ctx context.Context, req *rawRequest, run func(ctx context.Context, decode func(any) error) error) (err error) {
	call := ctx.Value(callStateKey{}).(*callState)
	if m.traces != nil {
		parent := metadata.MD{"traceparent": call.header.Values("Traceparent"), "tracestate": call.header.Values("Tracestate")}
		ctx = m.traces.TagRPC(metadata.NewIncomingContext(ctx, parent), &stats.RPCTagInfo{FullMethodName: m.name})
		begin := time.Now()
		defer func() { m.traces.HandleRPC(ctx, &stats.End{BeginTime: begin, EndTime: time.Now(), Error: err}) }()
	}
	return m.guard.Serve(ctx, call.client, m.name, m.stream != nil, nil, func(ctx context.Context, _ int) error {
		return run(ctx, func(message any) error {
			if err := req.decode(message); err != nil {
				return err
			}
			if m.traces != nil {
				m.traces.HandleRPC(ctx, &stats.InPayload{Payload: message, RecvTime: time.Now()})
			}
			return call.client.Authorize(message)
		})
	})
}

// fail writes a status in the request's protocol. A nonzero code overrides the HTTP
// status that Connect would choose.
func (h *Handler) fail(w http.ResponseWriter, r *http.Request, code int, err error) {
	if status.Code(err) == codes.Unauthenticated {
		w.Header().Set("WWW-Authenticate", bearerChallenge)
		if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
			w.Header().Set("Connection", "close") // a new certificate needs a new handshake
		}
	}
	if code == 0 || enveloped(r) {
		_ = h.errors.Write(w, r, connectError(err, w.Header()))
		return
	}
	w.Header().Set("Content-Type", jsonType)
	w.WriteHeader(code)
	_ = json.NewEncoder(w).Encode(jsonError(err))
}

// jsonError has the shape of a Connect error.
func jsonError(err error) map[string]string {
	s := status.Convert(err)
	return map[string]string{"code": connect.Code(s.Code()).String(), "message": s.Message()}
}

// connectError converts a status, and adds its retry delay to the response's header.
func connectError(err error, header http.Header) error {
	if err == nil {
		return nil
	}
	s := status.Convert(err)
	out := connect.NewError(connect.Code(s.Code()), s.Message())
	for _, detail := range s.Proto().GetDetails() {
		if d, err := connectproto.NewErrorDetail(detail); err == nil {
			out = out.WithDetail(d)
		}
		if retry := new(errdetails.RetryInfo); detail.UnmarshalTo(retry) == nil {
			header.Set("Retry-After", strconv.FormatInt(max(retry.RetryDelay.GetSeconds(), 1), 10))
		}
	}
	return out
}
