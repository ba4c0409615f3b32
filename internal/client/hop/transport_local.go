package hop

import (
	"net/http"
	"time"
)

// localIdleTimeout is below the 2 s after which gunicorn closes an idle connection. A new connection
// on loopback costs little.
const localIdleTimeout = 1500 * time.Millisecond

// NewLocalTransport returns plaintext connections to an application on this machine, for requests
// that are not routed. plaintext is as in [ProxyConfig].
func NewLocalTransport(plaintext func(idleTimeout time.Duration) http.RoundTripper) (http1, http2 http.RoundTripper) {
	if plaintext == nil {
		plaintext = func(idle time.Duration) http.RoundTripper { return proxyHTTP1(nil, idle) }
	}
	return newReusePolicy(localIdleTimeout, plaintext), ProxyConfig{Plaintext: plaintext}.http2Pool(nil, defaultIdleTimeout)
}
