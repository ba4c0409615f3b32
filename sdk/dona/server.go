package dona

import (
	"context"
	"net"
	"net/http"

	"github.com/dodona-project/dodona/internal/client/mtls"
)

// ServerConfig configures [Client.Serve] and donagrpc.NewServer. The zero value admits only the
// workloads with which the service is shared, over mTLS.
type ServerConfig struct {
	// AllowPlaintext also admits every caller that presents no certificate, and logs its address.
	// If the client has registered an endpoint with [OwnEndpoint.MTLS], it applies only while an admin
	// has allowed plaintext for the service. It has no effect once the service forbids plaintext.
	AllowPlaintext bool
	// HealthPaths are served to anyone, because health checks have no identity. Each is an exact
	// path for GET and HEAD requests, or the full name of a method for donagrpc.NewServer. That
	// always serves /grpc.health.v1.Health/Check; list it if your HTTP handler serves it.
	HealthPaths []string
	// UnitFrom lists the services whose forwarded unit is trusted; "*" stands for every caller
	// that is admitted over mTLS. The request's context then carries that unit, as after
	// [NewContext]. List only services that call through the SDK or the dona command, because
	// another might pass on the header of an outside client.
	UnitFrom []string
}

// Serve is like server.Serve(listener), with mTLS. It presents the SVID of [WithIdentity], and
// admits the workloads that the sharing rule of that SVID's service lists, or all of them if there
// is no rule. Other callers get status 403, and a revoked certificate fails the handshake. A caller
// that loses its access also loses its open connections.
//
// Register the server with [OwnEndpoint.MTLS], so that its callers need no option.
//
// While no host is reachable, the last list applies, from memory or the disk cache. A server that
// has never had one responds 503, and fails its health checks unless it has AllowPlaintext.
//
// Serve wraps server.Handler and server.ConnContext, so use each server with one listener only.
// server.TLSConfig applies in addition to mTLS. A field that conflicts with it, such as a certificate
// or ClientCAs, results in an error. Unless server.Protocols is set, HTTP/2 with prior knowledge is
// also accepted in plaintext, so h2c.NewHandler is not needed. "Upgrade: h2c" is ignored.
func (c *Client) Serve(server *http.Server, listener net.Listener, config ServerConfig) error {
	return c.impl().Serve(server, listener, mtls.ServerConfig(config))
}

// CallerFromContext returns the service that has made the request, as its certificate proves. For
// a person whom the sharing rule names, it returns that name, such as "person/alice". It
// returns "" if the request was admitted by AllowPlaintext or HealthPaths alone, or if the server
// is not one of [Client.Serve] or donagrpc.NewServer.
func CallerFromContext(ctx context.Context) string { return mtls.CallerFromContext(ctx) }
