package admission

import (
	"context"
	"errors"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/host/api/authz"
	"github.com/dodona-project/dodona/host/snapshot"
	"github.com/dodona-project/dodona/host/store/replication"
	"github.com/dodona-project/dodona/internal/protocol"
)

// ServerOptions returns the options that put a gRPC server behind the guard. Interceptors
// that are chained after them see only admitted calls.
func (g *Guard) ServerOptions() []grpc.ServerOption {
	b := g.opts.Bounds
	options := append(snapshot.ServerOptions(),
		grpc.ForceServerCodecV2(g.codec),
		grpc.ChainUnaryInterceptor(unaryRetryOnExpiry, g.unary),
		grpc.ChainStreamInterceptor(streamRetryOnExpiry, g.stream),
		grpc.MaxConcurrentStreams(b.Streams),
		grpc.MaxRecvMsgSize(b.MessageBytes),
		grpc.MaxSendMsgSize(snapshot.MaxFrame),
		grpc.MaxHeaderListSize(8<<10),
		grpc.ConnectionTimeout(5*time.Second),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: b.KeepaliveMinTime, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: b.KeepaliveTime, Timeout: b.KeepaliveTimeout, MaxConnectionIdle: 10 * time.Minute}),
	)
	if !g.opts.Dev {
		options = append(options, grpc.Creds(g.conns))
	}
	if g.opts.Identity != nil {
		options = append(options, grpc.ReadBufferSize(0)) // TLS has its own buffer
	}
	return options
}

func (g *Guard) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (resp any, err error) {
	received := g.codec.take(req)
	c, err := g.authenticateGRPC(ctx)
	if err != nil {
		return nil, g.Reject(info.FullMethod, err)
	}
	err = g.Serve(ctx, c, info.FullMethod, false, req, func(ctx context.Context, maxBytes int) (err error) {
		if err := received.check(maxBytes); err != nil {
			return err
		}
		if err := authz.FromContext(ctx).Authorize(req); err != nil {
			return err
		}
		ctx, unreplicated := replication.Track(ctx)
		if resp, err = handler(ctx, req); unreplicated.Load() {
			_ = grpc.SetTrailer(ctx, metadata.Pairs(protocol.WarningKey, replication.Warning)) // fails only if the client has left
		}
		return err
	})
	return resp, err
}

func (g *Guard) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	c, err := g.authenticateGRPC(ss.Context())
	if err != nil {
		return g.Reject(info.FullMethod, err)
	}
	if g.opts.Monitor != nil && sendsConfig(info.FullMethod) {
		ss = withholdingStream{ss, g.opts.Monitor}
	}
	return g.Serve(ss.Context(), c, info.FullMethod, true, nil, func(ctx context.Context, maxBytes int) error {
		run := func(ctx context.Context) error {
			return handler(srv, &guardedStream{ss, ctx, c.Caller, maxBytes, g.codec, g.opts.SendTimeout, g.maxStreamAge(info.FullMethod) > 0})
		}
		if g.opts.Monitor != nil && watchesConfig(info.FullMethod) {
			return g.whileCurrent(ctx, ss, run)
		}
		return run(ctx)
	})
}

// guardedStream checks the size of each received message and authorizes it. It also limits
// how long a send may block.
type guardedStream struct {
	grpc.ServerStream
	ctx         context.Context
	caller      *authz.Caller
	maxBytes    int
	codec       requestCodec
	sendTimeout time.Duration
	hasMaxAge   bool // RecvMsg must return when ctx is done
}

// SendMsg fails if the client does not read in time. The handler must then return, which
// releases the blocked send. Snapshot feeds apply their own timeout.
func (s *guardedStream) SendMsg(m any) error {
	if _, fromFeed := m.(snapshot.Encoded); fromFeed {
		return s.ServerStream.SendMsg(m)
	}
	return snapshot.Send(s.ctx, s.ServerStream, m, s.sendTimeout)
}

func (s *guardedStream) Context() context.Context { return s.ctx }

func (s *guardedStream) RecvMsg(m any) error {
	if !s.hasMaxAge {
		return s.receive(m)
	}
	return Receive(s.ctx, s.receive, m)
}

// Receive calls receive(m), but returns early when ctx is done. The handler must then
// return, which releases the blocked receive.
func Receive(ctx context.Context, receive func(any) error, m any) error {
	received := make(chan error, 1)
	go func() { received <- receive(m) }()
	select {
	case err := <-received:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *guardedStream) receive(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if err := s.codec.take(m).check(s.maxBytes); err != nil {
		return err
	}
	return s.caller.Authorize(m)
}

// retryOnExpiry reports an expired connection to workers and checkers as UNAVAILABLE.
// Every connection outlives the certificate it was opened with, and these clients stop
// permanently on UNAUTHENTICATED instead of reconnecting with the renewed one.
func retryOnExpiry(method string, err error) error {
	if errors.Is(err, ErrExpired) && isWorkerOrChecker(method) {
		return status.Error(codes.Unavailable, status.Convert(ErrExpired).Message())
	}
	return err
}

func unaryRetryOnExpiry(ctx context.Context, req any, info *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	resp, err := next(ctx, req)
	return resp, retryOnExpiry(info.FullMethod, err)
}

func streamRetryOnExpiry(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	return retryOnExpiry(info.FullMethod, next(srv, ss))
}
