package hop

import (
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httptrace"
	"net/url"
	"os"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"golang.org/x/net/netutil"

	"github.com/dodona-project/dodona/internal/client"
	"github.com/dodona-project/dodona/internal/client/inflight"
)

// simulatedEndpoint closes each connection after keepAlive, and records the idle timeout of the
// pool that carried the last request.
type simulatedEndpoint struct {
	keepAlive time.Duration
	err       error
	lastPool  time.Duration
}

type simulatedPool struct {
	endpoint *simulatedEndpoint
	idle     time.Duration
}

func (p simulatedPool) RoundTrip(req *http.Request) (*http.Response, error) {
	p.endpoint.lastPool = p.idle
	if trace := httptrace.ContextClientTrace(req.Context()); trace != nil {
		conn, _ := net.Pipe()
		time.AfterFunc(p.endpoint.keepAlive, func() { _ = conn.Close() })
		trace.GotConn(httptrace.GotConnInfo{Conn: conn})
		trace.PutIdleConn(nil)
	}
	return nil, p.endpoint.err
}

func TestReusePolicy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const pooled, single, trial = time.Hour, time.Duration(0), trialValidity
		e := &simulatedEndpoint{keepAlive: 2 * time.Second}
		policy := newReusePolicy(pooled, func(idle time.Duration) http.RoundTripper { return simulatedPool{e, idle} })
		expect := func(after time.Duration, method, address, body string, want time.Duration) {
			t.Helper()
			<-time.After(after)
			synctest.Wait()
			req, err := http.NewRequest(method, "http://"+address, strings.NewReader(body))
			if err != nil {
				t.Fatal(err)
			}
			if _, err = policy.RoundTrip(req); !errors.Is(err, e.err) || e.lastPool != want { //nolint:bodyclose // there is no response
				t.Errorf("%s used the pool with idle timeout %v, want %v; error %v", method, e.lastPool, want, err)
			}
		}
		expect(0, "GET", "a", "", pooled)
		expect(0, "POST", "a", "", trial)
		expect(0, "GET", "a", "body", single)
		expect(trialDuration-1, "DELETE", "a", "", single)
		expect(1, "POST", "a", "", briefIdle)
		expect(0, "POST", "b", "", trial)
		expect(0, "POST", "b", "", single)

		expect(trialInterval, "POST", "a", "", trial)
		expect(0, "POST", "a", "", briefIdle) // the previous result is valid meanwhile
		e.err = errors.New("reset")
		expect(0, "POST", "a", "", briefIdle)
		e.err = nil
		expect(0, "POST", "a", "", trial)
		expect(0, "POST", "a", "", single)

		expect(2*trialValidity, "POST", "a", "", trial)
		expect(0, "POST", "a", "", single) // the result has expired
		expect(trialDuration, "POST", "a", "", briefIdle)

		for _, e.keepAlive = range []time.Duration{0, 900 * time.Millisecond} {
			expect(trialInterval+1, "POST", "a", "", trial)
			expect(trialDuration, "POST", "a", "", single)
		}
	})
}

func TestReturnDiscardsThePoolsAndTheTrial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &simulatedEndpoint{keepAlive: time.Hour}
		policy := newReusePolicy(time.Hour, func(idle time.Duration) http.RoundTripper { return simulatedPool{e, idle} })
		s := &Service{Service: new(client.Service)}
		post := func(address string, want time.Duration) {
			t.Helper()
			s.renewConnections(policy, address)
			if _, err := policy.RoundTrip(&http.Request{Method: http.MethodPost, URL: &url.URL{Host: address}}); err != nil || e.lastPool != want { //nolint:bodyclose // there is no response
				t.Errorf("%s used the pool with idle timeout %v, want %v; error %v", address, e.lastPool, want, err)
			}
			<-time.After(2 * trialDuration)
		}
		post("a", trialValidity)
		post("b", trialValidity)
		s.Calls().Returns.Add("a")
		post("a", trialValidity)
		post("a", briefIdle)
		post("b", briefIdle)
	})
}

// SuspendTrials keeps the trials that start during a test from concluding.
func SuspendTrials(t *testing.T) {
	trialWait = time.Hour
	t.Cleanup(func() { trialWait = trialDuration })
}

func TestFailedUploadKeepsTheTrial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		e := &simulatedEndpoint{keepAlive: time.Hour}
		policy := newReusePolicy(time.Hour, func(idle time.Duration) http.RoundTripper { return simulatedPool{e, idle} })
		post := func(failure error, want time.Duration) {
			t.Helper()
			e.err = failure
			req := &http.Request{Method: http.MethodPost, URL: &url.URL{Host: "a"}, Body: &upload{err: failure}}
			if _, err := policy.RoundTrip(req); !errors.Is(err, failure) || e.lastPool != want { //nolint:bodyclose // there is no response
				t.Errorf("used the pool with idle timeout %v, want %v; error %v", e.lastPool, want, err)
			}
			<-time.After(2 * trialDuration)
		}
		post(errors.New("bad chunk"), trialValidity)
		post(nil, trialValidity)
		post(errors.New("bad chunk"), briefIdle)
		post(nil, briefIdle)
	})
}

// resetConn is a connection that its peer has reset.
type resetConn struct{ net.Conn }

func (c resetConn) Write(p []byte) (int, error) {
	if _, err := c.Conn.Write(p); err != nil {
		return 0, err
	}
	return 0, syscall.EPIPE
}

func TestWritesToADeadConnectionFail(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		near, far := net.Pipe()
		defer func() { _ = near.Close() }()
		go func() { _, _ = io.Copy(io.Discard, far) }()
		conn := &earlyResponseConn{Conn: resetConn{near}}
		for _, want := range []error{nil, nil, os.ErrDeadlineExceeded} {
			if _, err := conn.Write([]byte("x")); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
			<-time.After(600 * time.Millisecond)
		}
	})
}

type notifyingContext struct {
	context.Context
	notify func()
}

func (c *notifyingContext) OnCancel(f func()) { c.notify = f }

func TestAttemptContext(t *testing.T) {
	for _, doneFirst := range []bool{false, true} {
		parent, calls := &notifyingContext{Context: t.Context()}, 0
		ctx := &attemptContext{Context: parent}
		ctx.OnCancel(func() { calls++ })
		var child context.Context = ctx
		if doneFirst {
			var cancel func()
			child, cancel = context.WithCancel(ctx)
			defer cancel()
		}
		if ctx.Err() != nil || parent.notify == nil {
			t.Fatalf("before cancellation: error %v, registered with the parent: %t", ctx.Err(), parent.notify != nil)
		}
		ctx.cancel(inflight.ErrTimeout)
		ctx.cancel(nil)
		<-child.Done()
		if cause := context.Cause(child); calls != 1 || !errors.Is(cause, inflight.ErrTimeout) || !errors.Is(ctx.Err(), context.Canceled) {
			t.Errorf("%d calls, cause %v, error %v", calls, cause, ctx.Err())
		}
		if ctx.OnCancel(func() { calls++ }); calls != 2 {
			t.Error("a function that is set after cancellation was not called")
		}
	}
}

// In either direction, the idle connection of one pool must not block the requests of the other.
func TestServerThatTakesOneConnection(t *testing.T) {
	s := httptest.NewUnstartedServer(http.NotFoundHandler())
	s.Listener = netutil.LimitListener(s.Listener, 1)
	s.Start()
	defer s.Close()
	// No idle timeout ends a wait here.
	policy := newReusePolicy(time.Hour, func(idle time.Duration) http.RoundTripper { return direct(min(idle, 1) * time.Hour) })
	client := &http.Client{Transport: policy, Timeout: time.Minute}
	for _, method := range strings.Fields("GET POST GET POST GET") {
		req, err := http.NewRequestWithContext(t.Context(), method, s.URL, nil)
		if err != nil {
			t.Fatal(err)
		}
		resp, err := client.Do(req)
		if err != nil {
			t.Fatal(err)
		}
		_, err = io.Copy(io.Discard, resp.Body)
		if err := errors.Join(err, resp.Body.Close()); err != nil {
			t.Fatal(err)
		}
	}
}
