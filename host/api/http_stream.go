package api

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"connectrpc.com/connect"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

func (m *httpMethod) serveConnectStream(ctx context.Context, req *httpRequest, stream *connect.ServerStream[httpReply]) error {
	return connectError(m.serveStream(ctx, req, stream.Send))
}

// serveLines streams newline-delimited JSON, for clients such as curl that cannot
// write or read Connect's binary envelopes.
func (m *httpMethod) serveLines(w http.ResponseWriter, r *http.Request, body []byte) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	lines, started := json.NewEncoder(w), false
	err := m.serveStream(r.Context(), &httpRequest{data: body, json: true}, func(reply *httpReply) error {
		started = true
		if err := lines.Encode(map[string]any{"result": reply}); err != nil {
			return err
		}
		return http.NewResponseController(w).Flush()
	})
	switch {
	case err == nil:
	case started:
		_ = lines.Encode(map[string]any{"error": jsonError(err)})
	default:
		m.fail(w, r, 0, err)
	}
}

func (m *httpMethod) serveStream(ctx context.Context, req *httpRequest, send func(*httpReply) error) error {
	s := &httpStream{send: send, control: ctx.Value(httpCallKey{}).(*httpCall).control, timeout: m.guard.sendTimeout}
	defer s.close()
	return m.serve(ctx, req, func(ctx context.Context, decode func(any) error) error {
		s.ctx, s.decode = ctx, decode
		return m.stream(m.service, s)
	})
}

// httpStream adapts an HTTP response to the grpc.ServerStream of a server-streaming
// handler. No operator RPC sends metadata.
type httpStream struct {
	ctx     context.Context
	decode  func(any) error
	send    func(*httpReply) error
	control *http.ResponseController
	timeout time.Duration

	mu     sync.Mutex // held during a send
	closed bool
}

func (s *httpStream) Context() context.Context     { return s.ctx }
func (s *httpStream) RecvMsg(m any) error          { return s.decode(m) }
func (s *httpStream) SetHeader(metadata.MD) error  { return nil }
func (s *httpStream) SendHeader(metadata.MD) error { return nil }
func (s *httpStream) SetTrailer(metadata.MD)       {}

func (s *httpStream) SendMsg(m any) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return context.Canceled
	}
	if err := s.ctx.Err(); err != nil {
		return err
	}
	_ = s.control.SetWriteDeadline(time.Now().Add(s.timeout))
	if err := s.send(&httpReply{m}); err != nil {
		return status.Errorf(codes.Canceled, "cannot send to the client: %v", err)
	}
	_ = s.control.SetWriteDeadline(time.Time{})
	return nil
}

// close waits for a send that a feed left running, because net/http forbids writes
// after the handler returns.
func (s *httpStream) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	_ = s.control.SetWriteDeadline(time.Now().Add(s.timeout)) // for the final status
}
