package donagrpc

import (
	"context"
	"errors"
	"net"
	"sync/atomic"

	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/resolver"

	"github.com/dodona-project/dodona/internal/client/inflight"
	"github.com/dodona-project/dodona/sdk/dona"
)

// bundle holds the credentials that the balancer gives to each connection, in place of those in the
// dial options.
type bundle struct {
	transport credentials.TransportCredentials
	perRPC    credentials.PerRPCCredentials
}

// newBundle returns the credentials of the dial options.
func newBundle(opts resolver.BuildOptions) bundle {
	b := bundle{transport: opts.DialCreds}
	if opts.CredsBundle != nil {
		b.transport, b.perRPC = opts.CredsBundle.TransportCredentials(), opts.CredsBundle.PerRPCCredentials()
	}
	return b
}

// security is how the balancer connects to an endpoint.
type security uint8

const (
	dialOptions  security = iota // with the application's credentials
	mutualTLS                    // with the client's identity, whatever the dial options
	noConnection                 // not at all, because the endpoint accepts neither
)

// securityOf also returns the reason for noConnection.
func (r *route) securityOf(e *dona.Endpoint) (security, error) {
	secure, err := r.service.CallUsesMTLS(e, r.choice)
	switch {
	case err != nil:
		return noConnection, err
	case secure:
		return mutualTLS, nil
	}
	return dialOptions, nil
}

// target identifies a connection. Endpoints with one address can differ in their security, as when
// a server restarts with mTLS while its earlier registration is still listed.
type target struct {
	address  string
	security security
}

func (r *route) targetOf(e *dona.Endpoint) target {
	security, _ := r.securityOf(e)
	return target{e.Address, security}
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
