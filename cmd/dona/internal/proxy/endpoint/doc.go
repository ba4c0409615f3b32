// Package endpoint is the HTTP/1.1 client with which dona proxy calls endpoints, with or without TLS.
// Unlike net/http, it runs a request without an upload entirely on the caller's goroutine, and
// an idle connection holds no goroutine, and no buffer apart from those of TLS.
// It also has the sockets below the HTTP/2 client of net/http.
//
// It only moves messages. Package dona decides which requests may use an idle connection,
// when to fail over and what counts as a failure.
package endpoint

import (
	"net/http"
	"time"
)

// Transports is the value for ingress.Config.Plaintext. Its results implement hop.TLSPool and hop.HTTP2Sockets.
// It is nil except on Linux.
var Transports func(idleTimeout time.Duration) http.RoundTripper
