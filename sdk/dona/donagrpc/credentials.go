package donagrpc

import (
	"context"
	"errors"
	"net"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/resolver"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
)

// bundle holds the credentials that the balancer gives to each connection, in place of those in the
// dial options.
type bundle struct {
	transport credentials.TransportCredentials
	perRPC    credentials.PerRPCCredentials
	isMTLS    bool
}

// newBundle prefers the credentials of dona.WithMTLS, so that no dial option can result in plaintext.
func newBundle(service *client.Service, opts resolver.BuildOptions) bundle {
	b := bundle{transport: opts.DialCreds}
	if opts.CredsBundle != nil {
		b.transport, b.perRPC = opts.CredsBundle.TransportCredentials(), opts.CredsBundle.PerRPCCredentials()
	}
	if config := service.MTLSConfig(); config != nil {
		b.transport, b.isMTLS = credentials.NewTLS(config), true
	}
	return b
}

func (b bundle) TransportCredentials() credentials.TransportCredentials { return b.transport }

func (b bundle) PerRPCCredentials() credentials.PerRPCCredentials { return b.perRPC }

func (bundle) NewWithMode(string) (credentials.Bundle, error) { return nil, errors.ErrUnsupported }

// socket is the network connection below a gRPC connection. Only its handshake reveals it.
type socket struct {
	net.Conn
	detour  bool // the application's dialer has not connected it to the endpoint
	aborted atomic.Bool
}

// Abort implements inflight.Aborter, for a stream that WithStreams does not intercept. It also ends the
// other calls to that endpoint, which no longer gets new ones either.
func (s *socket) Abort(error) {
	if !s.aborted.Swap(true) {
		go s.Close() //nolint:errcheck // gRPC may have closed it too
	}
}

// socketRecorder stores the socket of each connection to one address.
type socketRecorder struct {
	credentials.TransportCredentials
	address   string
	hasDialer bool
	latest    *atomic.Pointer[socket]
}

func (r socketRecorder) ClientHandshake(ctx context.Context, authority string, raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	r.latest.Store(&socket{Conn: raw, detour: r.hasDialer && inflight.IsDetour(r.address, raw.RemoteAddr())})
	return r.TransportCredentials.ClientHandshake(ctx, authority, raw)
}

func (r socketRecorder) Clone() credentials.TransportCredentials { return r }
