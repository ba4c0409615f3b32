package donagrpc

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/reflect/protoregistry"

	"github.com/dodona-project/dodona/sdk/dona"
)

// WithStreams returns a dial option that lets the SDK observe and close single streams, which a
// balancer alone cannot do. Without it, the SDK ends a stream by closing its connection, streams
// have no latency, and only methods in the protobuf registry are recognised as streaming.
func WithStreams() grpc.DialOption { return grpc.WithChainStreamInterceptor(interceptStream) }

type streamKey struct{}

type stream struct {
	grpc.ClientStream
	method   string
	ctx      context.Context
	cancel   context.CancelCauseFunc
	attempt  atomic.Pointer[call]
	sent     bool // used only by SendMsg
	received bool // used only by RecvMsg
}

func interceptStream(ctx context.Context, desc *grpc.StreamDesc, cc *grpc.ClientConn, method string, next grpc.Streamer, opts ...grpc.CallOption) (_ grpc.ClientStream, err error) {
	s := &stream{method: method}
	s.ctx, s.cancel = context.WithCancelCause(context.WithValue(ctx, streamKey{}, s))
	opts = append(slices.Clip(opts), grpc.OnFinish(func(error) { s.cancel(nil) }))
	if s.ClientStream, err = next(s.ctx, desc, cc, method, opts...); err != nil {
		s.cancel(nil)
		return nil, err
	}
	if c := s.attempt.Load(); c != nil {
		c.Blocked(false)
	}
	return s, nil
}

// Abort implements inflight.Aborter.
func (s *stream) Abort(cause error) { s.cancel(cause) }

func (s *stream) SendMsg(m any) error {
	if c := s.attempt.Load(); c != nil && !s.sent {
		s.sent = true
		c.Sending()
	}
	return s.ClientStream.SendMsg(m)
}

func (s *stream) RecvMsg(m any) error {
	if c := s.attempt.Load(); c != nil && !s.received {
		c.Blocked(true)
	}
	err := s.ClientStream.RecvMsg(m)
	if c := s.attempt.Load(); c != nil && !s.received && err == nil {
		s.received = true
		c.Blocked(false)
		c.Established()
	}
	if status.Code(err) == codes.Canceled && errors.Is(context.Cause(s.ctx), dona.ErrVariantWithdrawn) {
		return status.Error(codes.Unavailable, context.Cause(s.ctx).Error())
	}
	return err
}

// streamingMethods caches streamingMethod. It holds only registered methods, which
// bounds its size.
var streamingMethods sync.Map

func streamingMethod(fullName string) (streaming, known bool) {
	if streaming, ok := streamingMethods.Load(fullName); ok {
		return streaming.(bool), true
	}
	name := strings.Replace(strings.TrimPrefix(fullName, "/"), "/", ".", 1)
	found, _ := protoregistry.GlobalFiles.FindDescriptorByName(protoreflect.FullName(name))
	method, ok := found.(protoreflect.MethodDescriptor)
	if !ok {
		return false, false
	}
	streaming = method.IsStreamingClient() || method.IsStreamingServer()
	streamingMethods.Store(fullName, streaming)
	return streaming, true
}
