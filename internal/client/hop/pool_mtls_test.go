package hop

import (
	"context"
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/spiffe/go-spiffe/v2/spiffetls/tlsconfig"
	"golang.org/x/net/netutil"

	"github.com/dodona-project/dodona/internal/client/mtls"
	"github.com/dodona-project/dodona/internal/testing/svidtest"
)

// origin describes an HTTP/1.1 server with mTLS.
type origin struct {
	advertises bool
	keepAlive  time.Duration // 0 = it closes each connection after one response, without notice
	announces  bool
	serial     bool          // it takes one connection at a time
	delay      time.Duration // of each response
}

// originCaller calls an origin in memory, and has what that has observed.
type originCaller struct {
	t    *testing.T
	pool http.RoundTripper

	mu          sync.Mutex
	handshakes  int
	longestIdle time.Duration // of a connection that then carried a POST
}

type pipeListener struct {
	conns  chan net.Conn
	closed chan struct{}
}

func (l pipeListener) Accept() (net.Conn, error) {
	select {
	case conn := <-l.conns:
		return conn, nil
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

func (l pipeListener) Close() error {
	close(l.closed)
	return nil
}

func (pipeListener) Addr() net.Addr { return &net.TCPAddr{} }

// dial buffers one write in each direction. Otherwise two sides that close together would block each
// other for 5 s with their TLS alerts.
func (l pipeListener) dial(context.Context, string, string) (net.Conn, error) {
	near, nearRelay := net.Pipe()
	far, farRelay := net.Pipe()
	relay := func(to, from net.Conn) {
		_, _ = io.Copy(to, from)
		_ = to.Close()
	}
	go relay(nearRelay, farRelay)
	go relay(farRelay, nearRelay)
	l.conns <- far
	return near, nil
}

type idleSinceKey struct{}

func (o origin) start(t *testing.T, idleTimeout time.Duration) *originCaller {
	ca, c := svidtest.NewCA(t, "example.org"), &originCaller{t: t}
	id := ca.Source("/svc/pay")
	config := tlsconfig.MTLSServerConfig(id, id, tlsconfig.AuthorizeAny())
	server := &http.Server{IdleTimeout: max(o.keepAlive, time.Millisecond), ErrorLog: log.New(io.Discard, "", 0)}
	server.ConnContext = func(ctx context.Context, _ net.Conn) context.Context {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.handshakes++
		return context.WithValue(ctx, idleSinceKey{}, new(time.Now()))
	}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		idleSince := r.Context().Value(idleSinceKey{}).(*time.Time)
		if r.Method == http.MethodPost {
			c.mu.Lock()
			c.longestIdle = max(c.longestIdle, time.Since(*idleSince))
			c.mu.Unlock()
		}
		<-time.After(o.delay)
		*idleSince = time.Now()
		if o.announces {
			w.Header().Set("Keep-Alive", fmt.Sprintf("max=100, timeout=%.0f", o.keepAlive.Seconds()))
		}
	})
	pipes := pipeListener{make(chan net.Conn, 16), make(chan struct{})}
	var listener net.Listener = pipes
	if o.serial {
		listener = netutil.LimitListener(listener, 1)
	}
	go func() { _ = server.Serve(tls.NewListener(listener, config)) }()

	var transports serviceTransport
	transports.secureHTTP1(mtls.ClientConfig(ca.Source("/svc/web"), "pay"), idleTimeout, func(h *Handshaker, idle time.Duration) http.RoundTripper {
		pool := dialingTLS(direct(idle), h)
		pool.DialContext = pipes.dial
		return pool
	})
	c.pool = transports.unadvertised
	if o.advertises {
		c.pool = transports.advertised
	}
	t.Cleanup(func() {
		<-time.After(time.Hour) // every timer ends
		_ = server.Close()
	})
	return c
}

// call makes n calls, each followed by a pause, and returns their number of handshakes.
func (c *originCaller) call(n int, method string, pause time.Duration) int {
	c.t.Helper()
	c.mu.Lock()
	c.handshakes = 0
	c.mu.Unlock()
	for range n {
		req, err := http.NewRequest(method, "https://pay.test/", strings.NewReader(""))
		if err != nil {
			c.t.Fatal(err)
		}
		resp, err := c.pool.RoundTrip(req)
		if err != nil {
			c.t.Fatal(err)
		}
		_ = resp.Body.Close()
		<-time.After(pause)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.handshakes
}

func TestQuietCallerKeepsItsConnection(t *testing.T) {
	for name, o := range map[string]origin{
		"dona":        {advertises: true, keepAlive: 620 * time.Second, announces: true},
		"slow dona":   {advertises: true, keepAlive: 620 * time.Second, announces: true, delay: 3 * time.Second},
		"brief dona":  {advertises: true, keepAlive: 40 * time.Second, announces: true},
		"silent dona": {advertises: true, keepAlive: time.Hour},
		"nginx":       {keepAlive: 75 * time.Second},
		"slow nginx":  {keepAlive: 75 * time.Second, delay: 3 * time.Second},
		"Apache":      {keepAlive: 40 * time.Second, announces: true},
	} {
		for _, method := range []string{http.MethodGet, http.MethodPost} {
			for _, pause := range []time.Duration{700 * time.Millisecond, 2 * time.Second, 30 * time.Second} {
				synctest.Test(t, func(t *testing.T) {
					c := o.start(t, MTLSIdleTimeout)
					if n := c.call(100, method, pause); n > 2 {
						t.Errorf("%s: %s every %v made %d handshakes", name, method, pause, n)
					}
				})
			}
		}
	}
}

func TestPostAvoidsConnectionsThatAreAboutToClose(t *testing.T) {
	for name, o := range map[string]origin{
		"uWSGI":      {},
		"impatient":  {keepAlive: 800 * time.Millisecond},
		"gunicorn":   {keepAlive: 2 * time.Second},
		"Node.js":    {keepAlive: 5 * time.Second, announces: true},
		"brief dona": {keepAlive: 5 * time.Second, announces: true, advertises: true},
	} {
		for _, pause := range []time.Duration{0, o.keepAlive / 3, max(o.keepAlive-10*time.Millisecond, 0)} {
			synctest.Test(t, func(t *testing.T) {
				c := o.start(t, MTLSIdleTimeout)
				c.call(20, http.MethodPost, pause+time.Microsecond)
				if safe := max(o.keepAlive-trialLead+trialRecheck, 0); c.longestIdle > safe {
					t.Errorf("%s: with a pause of %v, a POST used a connection that was idle for %v", name, pause, c.longestIdle)
				}
			})
		}
	}
}

func TestLearnedLimitKeepsABusyCallersConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := origin{keepAlive: 2 * time.Second}.start(t, MTLSIdleTimeout)
		c.call(10, http.MethodPost, 700*time.Millisecond)
		if n := c.call(100, http.MethodPost, 700*time.Millisecond); n != 0 {
			t.Errorf("%d handshakes", n)
		}
	})
}

func TestWrittenIdleTimeoutAppliesToMTLS(t *testing.T) {
	for _, advertises := range []bool{false, true} {
		for _, idleTimeout := range []time.Duration{0, 1500 * time.Millisecond} {
			synctest.Test(t, func(t *testing.T) {
				c := origin{advertises: advertises, keepAlive: time.Minute, announces: true}.start(t, idleTimeout)
				if n := c.call(4, http.MethodGet, 2*time.Second) + c.call(4, http.MethodPost, 2*time.Second); n != 8 {
					t.Errorf("idle timeout %v: %d handshakes, want 8", idleTimeout, n)
				}
			})
		}
	}
}

func TestMTLSServerThatTakesOneConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := origin{keepAlive: time.Hour, serial: true}.start(t, MTLSIdleTimeout)
		for _, method := range strings.Fields("GET POST POST GET POST GET") {
			began := time.Now()
			c.call(1, method, 0)
			if waited := time.Since(began); waited > time.Second {
				t.Errorf("%s waited for %v", method, waited)
			}
			<-time.After(3 * time.Second)
		}
	})
}

func TestAnnouncedIdle(t *testing.T) {
	for header, want := range map[string]time.Duration{
		"timeout=5, max=100": 4 * time.Second, "max=9,Timeout = 620": 619 * time.Second, "timeout=1": 500 * time.Millisecond,
		"timeout=0": time.Millisecond, "timeout=-1": 0, "timeout=99999999999999": 0, "timeout": 0, "": 0,
	} {
		if got := announcedIdle(http.Header{"Keep-Alive": {header}}); got != want {
			t.Errorf("%q: got %v, want %v", header, got, want)
		}
	}
}
