// Package grpc is the built-in probe "grpc". An endpoint is healthy if its grpc.health.v1
// service returns SERVING. Package builtin registers [Probe].
package grpc

import (
	"context"
	"errors"
	"net"
	"sync"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/status"

	"github.com/dodona-project/dodona/builtin/internal/reach"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
	"github.com/dodona-project/dodona/sdk/plugin"
)

// Name is the plugin's name.
const Name = "grpc"

// Config is what a policy's probe_config may hold.
type Config struct {
	reach.Ports
	reach.Credentials
	Service string     `json:"service,omitempty" jsonschema:"maxLength=256,description=service name to check; empty checks the whole server"`
	TLS     *reach.TLS `json:"tls,omitempty" jsonschema:"description=use TLS; an empty object selects the defaults"`
	Allow   []string   `json:"allow,omitempty" jsonschema:"enum=loopback,enum=link-local,enum=metadata,description=address classes to allow that are denied by default"`
}

// Probe implements the plugin.
type Probe struct {
	Resolver reach.Resolver // nil = the system's
}

// Configure refuses what the schema cannot see.
func (Probe) Configure(_ context.Context, c Config) error {
	if err := errors.Join(c.TLS.Check(), c.CheckHeaders()); err != nil {
		return err
	}
	return reach.CheckAllow(c.Allow)
}

// Check checks by the configuration of the instance that is called.
func (p Probe) Check(ctx context.Context, req *pluginv1.CheckRequest) (*pluginv1.CheckReply, error) {
	config, _ := plugin.Config[Config](ctx)
	return p.CheckWith(ctx, config, req), nil
}

// CheckWith makes one check before ctx ends.
func (p Probe) CheckWith(ctx context.Context, c Config, req *pluginv1.CheckRequest) *pluginv1.CheckReply {
	address, err := c.Address(req)
	if err != nil {
		return reach.Failed(ctx, err)
	}
	var call []grpc.CallOption
	for name, values := range c.Header() {
		if name == "Host" {
			call = append(call, grpc.CallAuthority(values[0]))
		} else {
			ctx = metadata.AppendToOutgoingContext(ctx, name, values[0])
		}
	}
	door := &door{dialer: reach.DialerFor(req, c.Allow, p.Resolver)}
	secure := insecure.NewCredentials()
	if c.TLS != nil {
		secure = &watched{TransportCredentials: credentials.NewTLS(c.TLS.Client(address)), door: door}
	}
	conn, err := grpc.NewClient("passthrough:///"+address,
		grpc.WithTransportCredentials(secure), grpc.WithContextDialer(door.dial),
		grpc.WithDisableRetry(), grpc.WithDisableServiceConfig(), grpc.WithMaxHeaderListSize(reach.MaxBytes),
		grpc.WithDefaultCallOptions(grpc.MaxCallRecvMsgSize(reach.MaxBytes)),
	)
	if err != nil {
		return reach.Failed(ctx, err)
	}
	defer func() { _ = conn.Close() }()
	reply, err := grpc_health_v1.NewHealthClient(conn).Check(ctx, &grpc_health_v1.HealthCheckRequest{Service: c.Service}, call...)
	switch code := status.Code(err); {
	case code == codes.OK && reply.GetStatus() == grpc_health_v1.HealthCheckResponse_SERVING:
		return reach.Good(0, "SERVING")
	case code == codes.OK:
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, "health status is %s", reply.GetStatus())
	case ctx.Err() != nil:
		return reach.Failed(ctx, ctx.Err())
	case door.failure() != nil:
		return reach.Failed(ctx, door.failure())
	case code == codes.DeadlineExceeded: // the server was told of it, and may notice first
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_TIMEOUT, "request timed out")
	case code == codes.Unimplemented:
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, "the endpoint does not implement grpc.health.v1")
	case code == codes.NotFound:
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, "unknown service %.128q", c.Service)
	case code == codes.Unavailable, code == codes.Internal, code == codes.Unknown:
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_PROTOCOL, "%s", status.Convert(err).Message())
	default:
		return reach.Bad(controlplanev1.ErrorClass_ERROR_CLASS_TARGET_STATUS, "the endpoint returned %s: %s", code, status.Convert(err).Message())
	}
}

// door dials and remembers why it could not: gRPC makes a text of it.
type door struct {
	dialer reach.Dialer
	mu     sync.Mutex
	err    error
}

func (d *door) dial(ctx context.Context, address string) (net.Conn, error) {
	conn, err := d.dialer.Dial(ctx, address)
	d.note(err)
	return conn, err
}

func (d *door) note(err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.err = err
}

func (d *door) failure() error {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.err
}

// watched remembers why a handshake failed.
type watched struct {
	credentials.TransportCredentials
	door *door
}

func (w *watched) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, info, err := w.TransportCredentials.ClientHandshake(ctx, authority, raw)
	if err != nil {
		w.door.note(err)
	}
	return conn, info, err
}

func (w *watched) Clone() credentials.TransportCredentials {
	return &watched{TransportCredentials: w.TransportCredentials.Clone(), door: w.door}
}
