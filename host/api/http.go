package api

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"mime"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/genproto/googleapis/rpc/errdetails"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/stats"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/limits"
)

const (
	jsonType      = "application/json"
	envelopeBytes = 5 // precede a message in the gRPC and Connect streaming protocols
)

// httpAPI serves the operator RPCs on an HTTP listener with the Connect, gRPC and
// gRPC-Web protocols. It calls the same handlers as the gRPC server.
type httpAPI struct {
	guard    *guard
	maxBytes int
	traces   stats.Handler // may be nil
	errors   *connect.ErrorWriter
	methods  map[string]*httpMethod
}

type httpMethod struct {
	*httpAPI
	name    string
	service any
	unary   grpc.MethodHandler
	stream  grpc.StreamHandler // set instead of unary
	connect *connect.Handler
}

// httpCall carries a request's state through the Connect handler.
type httpCall struct {
	client  client
	header  http.Header
	control *http.ResponseController
}

type httpCallKey struct{}

// register adds the methods of a service that an admin may call.
func (a *httpAPI) register(desc *grpc.ServiceDesc, service any) {
	add := func(name string, unary grpc.MethodHandler, stream grpc.StreamHandler) {
		m := &httpMethod{httpAPI: a, name: "/" + desc.ServiceName + "/" + name, service: service, unary: unary, stream: stream}
		if !(caller{roles: admins}).may(Policy[m.name].Roles) {
			return
		}
		options := connect.WithHandlerOptions(
			connect.WithCodec(httpCodec("proto")), connect.WithCodec(httpCodec("json")), connect.WithCodec(httpCodec("json; charset=utf-8")),
			connect.WithCompression("gzip", nil, nil), // disabled, so that the body size limits the message size
		)
		if stream != nil {
			m.connect = connect.NewServerStreamHandlerSimple(m.name, m.serveConnectStream, options)
		} else {
			m.connect = connect.NewUnaryHandlerSimple(m.name, m.serveUnary, options)
		}
		a.methods[m.name] = m
	}
	for _, m := range desc.Methods {
		add(m.MethodName, m.Handler, nil)
	}
	for _, s := range desc.Streams {
		if !s.ClientStreams {
			add(s.StreamName, nil, s.Handler)
		}
	}
}

// ServeHTTP authenticates a request before it reads the body.
func (a *httpAPI) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	m := a.methods[r.URL.Path]
	if m == nil {
		a.fail(w, r, http.StatusNotFound, status.Errorf(codes.Unimplemented, "%s is not served on the HTTP listener", limits.Quote(r.URL.Path)))
		return
	}
	c, err := a.guard.authenticate(r)
	if err != nil {
		a.fail(w, r, 0, a.guard.reject(m.name, err))
		return
	}
	body, code, err := m.readBody(w, r)
	if err != nil {
		a.fail(w, r, code, a.guard.reject(m.name, err))
		return
	}
	call := &httpCall{client: c, header: r.Header, control: http.NewResponseController(w)}
	deadline := time.Now().Add(Policy[m.name].Deadline() + a.guard.sendTimeout)
	if m.stream != nil {
		call.client.gone, deadline = a.guard.watchCredential(r), time.Time{}
	}
	_ = call.control.SetWriteDeadline(deadline) // replaces the server's, which is too short for watches
	r = r.WithContext(context.WithValue(r.Context(), httpCallKey{}, call))
	if m.stream != nil && mediaType(r) == jsonType {
		m.serveLines(w, r, body)
		return
	}
	r.Body = io.NopCloser(bytes.NewReader(body))
	m.connect.ServeHTTP(w, r)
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
func (m *httpMethod) readBody(w http.ResponseWriter, r *http.Request) (body []byte, code int, err error) {
	maximum := min(Policy[m.name].MaxBytes, m.maxBytes)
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

func (m *httpMethod) serveUnary(ctx context.Context, req *httpRequest) (*httpReply, error) {
	var reply httpReply
	err := m.serve(ctx, req, func(ctx context.Context, decode func(any) error) (err error) {
		reply.message, err = m.unary(m.service, ctx, decode, nil)
		return err
	})
	if err != nil {
		return nil, connectError(err)
	}
	return &reply, nil
}

// serve traces a call and passes it through the guard.
func (m *httpMethod) serve(ctx context.Context, req *httpRequest, run func(ctx context.Context, decode func(any) error) error) (err error) {
	call := ctx.Value(httpCallKey{}).(*httpCall)
	if m.traces != nil {
		parent := metadata.MD{"traceparent": call.header.Values("Traceparent"), "tracestate": call.header.Values("Tracestate")}
		ctx = m.traces.TagRPC(metadata.NewIncomingContext(ctx, parent), &stats.RPCTagInfo{FullMethodName: m.name})
		begin := time.Now()
		defer func() { m.traces.HandleRPC(ctx, &stats.End{BeginTime: begin, EndTime: time.Now(), Error: err}) }()
	}
	return m.guard.serve(ctx, call.client, m.name, m.stream != nil, nil, func(ctx context.Context, _ int) error {
		return run(ctx, func(message any) error {
			if err := req.decode(message); err != nil {
				return err
			}
			return call.client.authorize(message)
		})
	})
}

// fail writes a status in the request's protocol. A nonzero code overrides the HTTP
// status that Connect would choose.
func (a *httpAPI) fail(w http.ResponseWriter, r *http.Request, code int, err error) {
	if status.Code(err) == codes.Unauthenticated {
		w.Header().Set("WWW-Authenticate", bearerChallenge)
		if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 {
			w.Header().Set("Connection", "close") // a new certificate needs a new handshake
		}
	}
	if code == 0 || enveloped(r) {
		_ = a.errors.Write(w, r, connectError(err))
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

func connectError(err error) error {
	if err == nil {
		return nil
	}
	s := status.Convert(err)
	out := connect.NewError(connect.Code(s.Code()), errors.New(s.Message()))
	for _, detail := range s.Proto().GetDetails() {
		if d, err := connect.NewErrorDetail(detail); err == nil {
			out.AddDetail(d)
		}
		if retry := new(errdetails.RetryInfo); detail.UnmarshalTo(retry) == nil {
			out.Meta().Set("Retry-After", strconv.FormatInt(max(retry.RetryDelay.GetSeconds(), 1), 10))
		}
	}
	return out
}
