// Package api is the host's edge. Each transport (gRPC, HTTP) authenticates its
// callers; one guard then applies the table of roles and limits, calls a handler and
// converts its error to a status. No other package of the host uses gRPC codes.
//
// [NewEdge] returns the servers with every service registered.
package api

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"time"

	"connectrpc.com/connect"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/hashicorp/go-hclog"
	"github.com/prometheus/client_golang/prometheus"
	"github.com/spiffe/go-spiffe/v2/spiffeid"
	"google.golang.org/grpc"
	"google.golang.org/grpc/health"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/keepalive"
	"google.golang.org/grpc/reflection"
	"google.golang.org/grpc/stats"

	"github.com/dodona-project/dodona/host/internal/access"
	"github.com/dodona-project/dodona/host/internal/cluster"
	"github.com/dodona-project/dodona/host/snapshot"
)

// Options of the server.
type Options struct {
	ControlPlane *ControlPlane        // nil: the host waits for its store, and answers HostAdmin and health alone
	Checkers     *CheckerControlPlane // nil with it
	Workers      *WorkerControlPlane  // nil with it
	PoolAdmin    *PoolAdmin           // nil with it
	HostAdmin    *HostAdmin
	Health       *health.Server
	Dev          bool                 // everyone on loopback is local:dev with every role
	Plaintext    bool                 // everyone is plaintext:anyone with every role; what only --dev has is left out
	Identity     Identity             // who the host is, and whom it trusts: mTLS; nil with Dev or Plaintext
	TrustDomain  spiffeid.TrustDomain // that callers have to be of; with Identity
	Environment  string               // that workers and checkers have to be of; empty = any
	Published    Environment          // of the published configuration, which goes before Environment; nil = none
	Caps         Caps
	Bounds       Bounds
	Memory       func() (used, limit uint64) // to shed load by; nil = never
	Logger       hclog.Logger
	Registerer   prometheus.Registerer
	Calls        stats.Handler       // sees every call, for traces; nil = none
	Interceptors []grpc.ServerOption // more of them, behind the checks; for tests that count
	SendTimeout  time.Duration       // a send blocked for longer ends a stream that is no feed; 0 = 10 s
	Reauthorise  time.Duration       // how long a connection lives on one look at its certificate; 0 = 30 min
	Revocations  Revocations         // nil = no certificate is revoked
	Roles        *access.Mapping     // nil = only Dodona's own ID paths have roles
	Monitor      *cluster.Monitor    // nil = the store is not shared
}

// Environment is that of the workers and checkers that may call; empty = nothing is said
// of it.
type Environment func(ctx context.Context) (string, error)

const defaultSendTimeout = 10 * time.Second

// Edge is the host's API on all transports, with shared limits and metrics.
type Edge struct {
	GRPC *grpc.Server
	HTTP http.Handler // the operator RPCs, at /<service>/<method>

	guard *guard
}

// New returns the gRPC server of a new [Edge].
func New(o Options) (*grpc.Server, error) {
	e, err := NewEdge(o)
	if err != nil {
		return nil, err
	}
	return e.GRPC, nil
}

// NewEdge registers every service behind the same checks.
func NewEdge(o Options) (*Edge, error) {
	if (o.Identity == nil) != (o.Dev || o.Plaintext) {
		return nil, errors.New("api: exactly one of Identity, Dev and Plaintext must be set")
	}
	o.Bounds = o.Bounds.filled()
	g := &guard{dev: o.Dev, plaintext: o.Plaintext, waiting: o.ControlPlane == nil, log: o.Logger, limiters: newLimiters(), lookups: newLimiters(), parsing: newParsing(snapshot.Codec()),
		monitor: o.Monitor, environment: o.Environment, published: o.Published, sendTimeout: cmp.Or(o.SendTimeout, defaultSendTimeout), longest: o.Bounds.StreamDuration}
	var err error
	if g.metrics, err = newMetrics(o.Registerer); err != nil {
		return nil, fmt.Errorf("api: metrics: %w", err)
	}
	g.pressure.read = o.Memory
	g.door = newDoor(o, g.metrics)
	options := append(snapshot.ServerOptions(),
		grpc.ForceServerCodecV2(g.parsing),
		grpc.ChainUnaryInterceptor(unaryRetryOnExpiry, g.unary),
		grpc.ChainStreamInterceptor(streamRetryOnExpiry, g.stream),
		grpc.MaxConcurrentStreams(o.Bounds.Streams),
		grpc.MaxRecvMsgSize(o.Bounds.MessageBytes),
		grpc.MaxSendMsgSize(snapshot.MaxFrame),
		grpc.MaxHeaderListSize(8<<10),
		grpc.ConnectionTimeout(5*time.Second),
		grpc.KeepaliveEnforcementPolicy(keepalive.EnforcementPolicy{MinTime: o.Bounds.KeepaliveMinTime, PermitWithoutStream: true}),
		grpc.KeepaliveParams(keepalive.ServerParameters{Time: o.Bounds.KeepaliveTime, Timeout: o.Bounds.KeepaliveTimeout, MaxConnectionIdle: 10 * time.Minute}),
	)
	if o.Calls != nil {
		options = append(options, grpc.StatsHandler(o.Calls))
	}
	if !o.Dev {
		options = append(options, grpc.Creds(g.door))
	}
	server := grpc.NewServer(append(options, o.Interceptors...)...)
	web := &httpAPI{guard: g, maxBytes: o.Bounds.MessageBytes, traces: o.Calls, errors: connect.NewErrorWriter(), methods: map[string]*httpMethod{}}
	both := bothTransports{server, web}
	if o.ControlPlane != nil {
		donav1.RegisterControlPlaneServer(both, o.ControlPlane)
		controlplanev1.RegisterCheckerControlPlaneServer(server, o.Checkers)
		controlplanev1.RegisterWorkerControlPlaneServer(server, o.Workers)
		controlplanev1.RegisterPoolAdminServer(both, o.PoolAdmin)
	} else { // admit answers for them
		donav1.RegisterControlPlaneServer(both, donav1.UnimplementedControlPlaneServer{})
		controlplanev1.RegisterCheckerControlPlaneServer(server, controlplanev1.UnimplementedCheckerControlPlaneServer{})
		controlplanev1.RegisterWorkerControlPlaneServer(server, controlplanev1.UnimplementedWorkerControlPlaneServer{})
		controlplanev1.RegisterPoolAdminServer(both, controlplanev1.UnimplementedPoolAdminServer{})
	}
	donav1.RegisterInsightsServer(both, &insightsServer{c: o.ControlPlane})
	donav1.RegisterDeclarativeServer(both, newDeclarativeServer(o.ControlPlane))
	donav1.RegisterEndpointSyncServer(both, &syncServer{c: o.ControlPlane})
	registerXDS(server, o.ControlPlane)
	donav1.RegisterHostAdminServer(both, o.HostAdmin)
	g.tokens = access.NewTokens(o.HostAdmin.Actions, o.HostAdmin.Audit)
	donav1.RegisterAccessServer(both, &accessServer{tokens: g.tokens})
	donav1.RegisterIdentityServer(server, &renewals{host: o.HostAdmin})
	grpc_health_v1.RegisterHealthServer(server, o.Health)
	if o.Dev {
		reflection.Register(server)
	}
	return &Edge{GRPC: server, HTTP: web, guard: g}, nil
}

type bothTransports struct {
	grpc *grpc.Server
	http *httpAPI
}

func (b bothTransports) RegisterService(desc *grpc.ServiceDesc, service any) {
	b.grpc.RegisterService(desc, service)
	b.http.register(desc, service)
}

func (g *guard) unary(ctx context.Context, req any, info *grpc.UnaryServerInfo, handler grpc.UnaryHandler) (resp any, err error) {
	received := g.parsing.take(req)
	c, err := g.identify(ctx)
	if err != nil {
		return nil, g.reject(info.FullMethod, err)
	}
	err = g.serve(ctx, c, info.FullMethod, false, req, func(ctx context.Context, maxBytes int) (err error) {
		if err := received.judge(maxBytes); err != nil {
			return err
		}
		if err := who(ctx).authorize(req); err != nil {
			return err
		}
		resp, err = handler(ctx, req)
		return err
	})
	return resp, err
}

func (g *guard) stream(srv any, ss grpc.ServerStream, info *grpc.StreamServerInfo, handler grpc.StreamHandler) error {
	c, err := g.identify(ss.Context())
	if err != nil {
		return g.reject(info.FullMethod, err)
	}
	if g.monitor != nil && sendsConfig(info.FullMethod) {
		ss = holdable{ss, g}
	}
	return g.serve(ss.Context(), c, info.FullMethod, true, nil, func(ctx context.Context, maxBytes int) error {
		run := func(ctx context.Context) error {
			return handler(srv, &guarded{ss, ctx, c.caller, maxBytes, g.parsing, g.sendTimeout, g.lasts(info.FullMethod) > 0})
		}
		if g.monitor != nil && watchesConfig(info.FullMethod) {
			return g.whileCurrent(ctx, ss, run)
		}
		return run(ctx)
	})
}

// guarded is a stream whose messages are held to the rule's size, and whose client
// has to read what it is sent.
type guarded struct {
	grpc.ServerStream
	ctx      context.Context
	caller   *caller
	maxBytes int
	parsing  parsing
	within   time.Duration // longest send
	bounded  bool          // a receive ends with ctx
}

// SendMsg ends after a while when the client does not read. The send itself is
// left behind then: the handler must return, which ends it. Feeds time their own
// sends.
func (s *guarded) SendMsg(m any) error {
	if _, ours := m.(snapshot.Encoded); ours {
		return s.ServerStream.SendMsg(m)
	}
	return snapshot.Send(s.ctx, s.ServerStream, m, s.within)
}

func (s *guarded) Context() context.Context { return s.ctx }

func (s *guarded) RecvMsg(m any) error {
	if !s.bounded {
		return s.receive(m)
	}
	return receiveWithin(s.ctx, s.receive, m)
}

// receiveWithin abandons the receive when ctx ends. The handler must then return, which
// releases it.
func receiveWithin(ctx context.Context, receive func(any) error, m any) error {
	received := make(chan error, 1)
	go func() { received <- receive(m) }()
	select {
	case err := <-received:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

func (s *guarded) receive(m any) error {
	if err := s.ServerStream.RecvMsg(m); err != nil {
		return err
	}
	if err := s.parsing.take(m).judge(s.maxBytes); err != nil {
		return err
	}
	return s.caller.authorize(m)
}
