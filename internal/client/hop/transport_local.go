package hop

import (
	"context"
	"net"
	"net/http"
	"time"
)

// localIdleTimeout is below the 2 s after which gunicorn closes an idle connection. A new connection
// on loopback costs little.
const localIdleTimeout = 1500 * time.Millisecond

// DialFunc is the type of [http.Transport.DialContext].
type DialFunc = func(ctx context.Context, network, address string) (net.Conn, error)

// DialingPool is a result of ProxyConfig.Plaintext whose dialer can be replaced.
type DialingPool interface {
	http.RoundTripper
	// UseDialer is called before the first request.
	UseDialer(DialFunc)
}

// NewLocalTransport returns plaintext connections to an application on this machine, for requests
// that are not routed. dial makes all of them. plaintext is as in [ProxyConfig].
func NewLocalTransport(dial DialFunc, plaintext func(idleTimeout time.Duration) http.RoundTripper) (http1, http2 http.RoundTripper) {
	newPool := func(idle time.Duration) http.RoundTripper {
		if plaintext != nil {
			if pool, ok := plaintext(idle).(DialingPool); ok {
				pool.UseDialer(dial)
				return pool
			}
		}
		pool := proxyHTTP1(nil, idle)
		pool.DialContext = keepingEarlyResponses(dial)
		return pool
	}
	return newReusePolicy(localIdleTimeout, newPool), ProxyConfig{Plaintext: plaintext}.http2Pool(dial, nil, defaultIdleTimeout)
}
