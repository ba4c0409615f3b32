package httpapi

import (
	"context"
	"encoding/json"
	"net/http"
	"sync"
	"time"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"
)

// serveLines streams newline-delimited JSON, for clients such as curl that cannot
// write or read Connect's binary envelopes.
func (m *methodHandler) serveLines(w http.ResponseWriter, r *http.Request, body []byte) {
	w.Header().Set("Content-Type", "application/x-ndjson")
	lines, started := json.NewEncoder(w), false
	err := m.serveStream(r.Context(), &rawRequest{data: body, json: true}, func(reply *response) error {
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

func (m *methodHandler) serveStream(ctx context.Context, req *rawRequest, send func(*response) error) error {
	s := &serverStream{send: send, control: ctx.Value(callStateKey{}).(*callState).control, timeout: m.guard.SendTimeout()}
	defer s.close()
	return m.serve(ctx, req, func(ctx context.Context, decode func(any) error) error {
		s.ctx, s.decode = ctx, decode
		return m.stream(m.service, s)
	})
}

// serverStream adapts an HTTP response to the grpc.ServerStream of a server-streaming
// handler. No operator RPC sends metadata.
type serverStream struct {
	ctx     context.Context
	decode  func(any) error
	send    func(*response) error
	control *http.ResponseController
	timeout time.Duration

	mu     sync.Mutex // held during a send
	closed bool
}

func (s *serverStream) Context() context.Context     { return s.ctx }
func (s *serverStream) RecvMsg(m any) error          { return s.decode(m) }
func (s *serverStream) SetHeader(metadata.MD) error  { return nil }
func (s *serverStream) SendHeader(metadata.MD) error { return nil }
func (s *serverStream) SetTrailer(metadata.MD)       {}

func (s *serverStream) SendMsg(m any) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return context.Canceled
	}
	if err := s.ctx.Err(); err != nil {
		return err
	}
	_ = s.control.SetWriteDeadline(time.Now().Add(s.timeout))
	if err := s.send(&response{m}); err != nil {
		return status.Errorf(codes.Canceled, "cannot send to the client: %v", err)
	}
	_ = s.control.SetWriteDeadline(time.Time{})
	return nil
}

// close waits for a send that a feed left running, because net/http forbids writes
// after the handler returns.
func (s *serverStream) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	_ = s.control.SetWriteDeadline(time.Now().Add(s.timeout)) // for the final status
}
