package dona

import (
	"net/http"
	"time"

	"github.com/dodona-project/dodona/internal/client/hop"
)

// TransportConfig configures [Client.Transport]. The zero value is ready to use.
type TransportConfig struct {
	// Request returns the routing inputs for an HTTP request; nil = [FromContext] of its
	// context. The transport adds the endpoints already tried.
	Request func(*http.Request) Request
	// Base sends the requests; nil = a new transport with a 5 s dial timeout and no HTTP proxy,
	// which does not lose requests to endpoints that close idle connections without notice.
	// Requests go directly to their endpoint: an *http.Transport ignores the environment's proxy,
	// and any other proxy results in a *RequestError.
	// So does middleware that uses the environment's proxy or calls another address. The SDK
	// cannot check that for a transport that does not use net/http.
	//
	// A transport that you supply keeps its own handling of idle connections. With net/http, a
	// POST can fail when the endpoint closes one.
	Base http.RoundTripper
	// Timeout limits the wait for response headers, and for more of a body that is
	// not a stream. Upload progress restarts it. It is checked every 100 ms and
	// results in ErrUpstreamTimeout. 0 = none.
	Timeout time.Duration
	// Failure reports whether a response counts against its endpoint. It must not
	// read the body. For gRPC and gRPC-Web it is called when grpc-status has arrived.
	// nil = status 500 and above, or the gRPC codes that donagrpc counts.
	Failure func(*http.Response) bool
}

// Transport returns an [http.RoundTripper] that treats the URL's host as a service name: a
// request for http://checkout/pay goes to an endpoint of checkout, with that Host header. For
// https, an *http.Transport without a ServerName accepts a certificate for the service name or
// the endpoint's address.
//
// Both schemes use mTLS where [WithIdentity] or [WithMTLS] calls for it. Base must then be nil or an
// *http.Transport, whose TLS settings are replaced. With any other Base, requests are sent without
// mTLS, and fail once the service requires it.
//
// A request that could not be sent, or a safe request that got no response, fails over to
// another endpoint (see [Service.Failover]), unless its body was read and it has no GetBody.
// There are up to 3 attempts, and each is reported. If no endpoint is eligible, the error is a
// [*DeniedError] or an [*UnavailableError].
//
// The first request to a service waits up to 2.5 s for its snapshot and starts a watch that lasts
// until the client is closed, so do not take service names from user input.
func (c *Client) Transport(config TransportConfig) http.RoundTripper {
	return hop.NewTransport(c.impl(), hop.TransportConfig(config))
}

// Classify is for Failure functions that override only some statuses. It returns a
// response's gRPC code or else its HTTP status, and whether that is a failure by default.
func Classify(resp *http.Response) (status int, failure bool) { return hop.Classify(resp) }
