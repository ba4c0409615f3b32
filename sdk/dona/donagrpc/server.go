package donagrpc

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"strings"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials"
	"google.golang.org/grpc/health/grpc_health_v1"
	"google.golang.org/grpc/metadata"
	"google.golang.org/grpc/peer"
	"google.golang.org/grpc/status"
	"google.golang.org/grpc/tap"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/protocol"
	"github.com/dodona-project/dodona/sdk/dona"
)

// NewServer is like grpc.NewServer, with the mTLS and the authorization of [dona.Client.Serve].
// A rejected call gets PERMISSION_DENIED before any interceptor runs, or UNAVAILABLE if the server
// has never had its list of callers.
//
// It replaces grpc.Creds, and returns an error for grpc.InTapHandle, which it uses itself. Start the
// server with its method Serve: ServeHTTP has no mTLS, so its calls get PERMISSION_DENIED.
func NewServer(c *dona.Client, config dona.ServerConfig, opts ...grpc.ServerOption) (*grpc.Server, error) {
	server, err := (*client.Client)(c).NewServer(mtls.ServerConfig(config))
	if err != nil {
		return nil, err
	}
	secured := serverCredentials{credentials.NewTLS(server.Gate.Secure(nil)), server.Gate}
	// Unlike an interceptor, a tap handle also runs for a handler that ignores interceptors.
	authorize := func(ctx context.Context, info *tap.Info) (context.Context, error) { return admit(ctx, server, info) }
	first := []grpc.ServerOption{grpc.ChainUnaryInterceptor(requireAdmissionUnary), grpc.ChainStreamInterceptor(requireAdmissionStream)}
	return newServer(slices.Concat(first, opts, []grpc.ServerOption{grpc.Creds(secured), grpc.InTapHandle(authorize)}))
}

// newServer returns an error where gRPC panics. Options are opaque, so there is no other way to find one.
func newServer(opts []grpc.ServerOption) (server *grpc.Server, err error) {
	defer func() {
		problem := recover()
		if text, _ := problem.(string); strings.Contains(text, "tap handle") {
			err = errors.New("serve mTLS: remove grpc.InTapHandle, which donagrpc.NewServer uses to authorize calls; use an interceptor instead")
		} else if problem != nil {
			panic(problem)
		}
	}()
	return grpc.NewServer(opts...), nil
}

type admittedKey struct{}

var errNotAdmitted = status.Error(codes.PermissionDenied,
	"the call was not authorized: start a server of donagrpc.NewServer with Serve instead of ServeHTTP, and keep the call's context in interceptors")

func requireAdmissionUnary(ctx context.Context, req any, _ *grpc.UnaryServerInfo, next grpc.UnaryHandler) (any, error) {
	if ctx.Value(admittedKey{}) == nil {
		return nil, errNotAdmitted
	}
	return next(ctx, req)
}

func requireAdmissionStream(server any, stream grpc.ServerStream, _ *grpc.StreamServerInfo, next grpc.StreamHandler) error {
	if stream.Context().Value(admittedKey{}) == nil {
		return errNotAdmitted
	}
	return next(server, stream)
}

func admit(ctx context.Context, server *mtls.Server, info *tap.Info) (context.Context, error) {
	// With ServeHTTP, the application made the handshake, and may not have verified the certificate.
	if ctx.Value(http.LocalAddrContextKey) != nil {
		return ctx, errNotAdmitted
	}
	method := info.FullMethodName
	call := mtls.Call{
		IsHealthCheck: method == grpc_health_v1.Health_Check_FullMethodName || slices.Contains(server.HealthPaths, method),
		UnitHeader:    info.Header[protocol.UnitMetadataKey],
	}
	if remote, ok := peer.FromContext(ctx); ok {
		call.Address = remote.Addr
		switch info := remote.AuthInfo.(type) {
		case credentials.TLSInfo:
			call.Peer = mtls.PeerOf(&info.State)
		case anonymousInfo:
			call.Conn = info.conn
		}
	}
	admission, err := server.Admit(call)
	if errors.Is(err, mtls.ErrNoList) {
		return ctx, status.Error(codes.Unavailable, err.Error())
	}
	if err != nil {
		return ctx, status.Error(codes.PermissionDenied, err.Error())
	}
	if call.UnitHeader != nil { // a handler that copies the metadata would pass it to anyone
		incoming := info.Header.Copy()
		delete(incoming, protocol.UnitMetadataKey)
		ctx = metadata.NewIncomingContext(ctx, incoming)
	}
	return context.WithValue(admission.Context(ctx), admittedKey{}, true), nil
}

// serverCredentials accept TLS and plaintext on one port. Each call is authorized later.
type serverCredentials struct {
	credentials.TransportCredentials
	gate *mtls.Gate
}

func (c serverCredentials) ServerHandshake(raw net.Conn) (net.Conn, credentials.AuthInfo, error) {
	conn, isTLS, err := c.gate.Accept(raw)
	if err != nil {
		return nil, nil, err
	}
	// gRPC clears the deadline once the connection is set up.
	if err := raw.SetReadDeadline(time.Now().Add(mtls.HandshakeTimeout)); err != nil {
		return nil, nil, err
	}
	if !isTLS {
		return conn, anonymousInfo{conn}, nil
	}
	secure, info, err := c.TransportCredentials.ServerHandshake(conn)
	handshake, _ := info.(credentials.TLSInfo)
	conn.Handshaken(&handshake.State, err)
	if err == nil && len(handshake.State.PeerCertificates) == 0 {
		info = anonymousInfo{conn}
	}
	return secure, info, err
}

func (c serverCredentials) Clone() credentials.TransportCredentials { return c }

// anonymousInfo is the AuthInfo of a connection without a client certificate.
type anonymousInfo struct{ conn *mtls.Conn }

func (anonymousInfo) AuthType() string { return "insecure" }

// GetCommonAuthInfo keeps credentials.CheckSecurityLevel from assuming that the connection is secure.
func (anonymousInfo) GetCommonAuthInfo() credentials.CommonAuthInfo {
	return credentials.CommonAuthInfo{SecurityLevel: credentials.NoSecurity}
}
