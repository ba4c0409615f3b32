// Package endpoint is the plaintext HTTP/1.1 client with which dona proxy calls endpoints.
// Unlike net/http, it runs a request without a body entirely on the caller's goroutine, and
// an idle connection holds neither a goroutine nor a buffer.
//
// It only moves messages. Package dona decides which requests may use an idle connection,
// when to fail over and what counts as a failure.
package endpoint

import (
	"net/http"
	"time"
)

// Transports is the value for ingress.Config.Plaintext. It is nil except on Linux.
var Transports func(idleTimeout time.Duration) http.RoundTripper
