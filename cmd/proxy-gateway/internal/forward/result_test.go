package forward_test

import (
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/accesslog"
	"github.com/dodona-project/dodona/cmd/proxy-gateway/internal/forward"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// accessEntries receives a gateway's access log.
type accessEntries chan *accesslog.Entry

func (a accessEntries) attach(o *forward.Options) {
	o.MarkRequests, o.Access = true, func(e *accesslog.Entry) { a <- e }
}

func (a accessEntries) expect(t *testing.T, what string, want accesslog.Result) {
	t.Helper()
	select {
	case e := <-a:
		if e.Result != want {
			t.Errorf("%s: want %q, logged %+v", what, want, e)
		}
	case <-time.After(patience):
		t.Fatalf("%s did not end", what)
	}
}

// resultOf is a request's result as a host counts it.
func resultOf(o worker.Outcome) accesslog.Result {
	switch {
	case o.Request == controlplanev1.Outcome_REQUEST_FAILED:
		return accesslog.Failed
	case o.Rejected:
		return accesslog.Rejected
	case o.Refused:
		return accesslog.Refused
	}
	return accesslog.Served
}

func TestClientMistakesAreRejected(t *testing.T) {
	log := make(accessEntries, 16)
	p := startMocks(t, 2, func(o *forward.Options, r *rule) {
		withLogins(o, r)
		log.attach(o)
	})
	for _, step := range []struct {
		what, text string
		want       accesslog.Result
	}{
		{"a challenge", getShop, accesslog.NoRequest},
		{"a challenge of a tunnel", connectShop, accesslog.NoRequest},
		{"a wrong password", getAs("al:wrong"), accesslog.Rejected},
		{"a malformed request", "GET / HTTP/1.1\r\n\r\n", accesslog.Rejected},
		{"a login", getAs("al:x"), accesslog.Served},
		{"a forbidden target", strings.ReplaceAll(getAs("al:x"), "shop.example", "10.0.0.1"), accesslog.Rejected},
		{"a ban report", banAs("al:x", "url=http://news.example&proxy="+p.mocks[0].id), accesslog.NoRequest},
		{"a malformed ban report", banAs("al:x", "url=no"), accesslog.Rejected},
	} {
		p.do(step.text)
		log.expect(t, step.what, step.want)
	}
	p.Close()
	var got []string
	for _, o := range p.outcomes {
		if o.Request != 0 {
			got = append(got, o.Client+"/"+o.TargetHost+"/"+string(resultOf(o)))
		}
	}
	if got := strings.Join(got, " "); got != "//rejected //rejected al/shop.example/served al/10.0.0.1/rejected al//rejected" {
		t.Errorf("reported %s", got)
	}
}

func TestSOCKSChallengeIsNoRequest(t *testing.T) {
	send := startSOCKS(t, passwords{"al": "secret"})
	for text, want := range map[string]accesslog.Result{
		"\x05\x01\x00":                    accesslog.NoRequest,
		"\x05\x01\x02\x01\x02al\x05wrong": accesslog.Rejected,
		socksLogin + socksShop + getShop:  accesslog.Served,
	} {
		if _, e := send(t, text); e.Result != want {
			t.Errorf("%q: want %q, logged %+v", text, want, e)
		}
	}
}

func TestDownSiteIsRefusedAndBrokenPoolFails(t *testing.T) {
	log := make(accessEntries, 16)
	p := startMocks(t, 4, func(o *forward.Options, _ *rule) { log.attach(o) })
	run := func(what, text string, want accesslog.Result) (refusedAttempts, failedAttempts int) {
		t.Helper()
		p.mu.Lock()
		p.outcomes = nil
		p.mu.Unlock()
		for range 8 {
			p.do(text)
			log.expect(t, what, want)
		}
		p.mu.Lock()
		defer p.mu.Unlock()
		for _, o := range p.outcomes {
			switch {
			case o.NoAttempt || o.Success:
			case o.Refused:
				refusedAttempts++
			default:
				failedAttempts++
			}
		}
		return refusedAttempts, failedAttempts
	}
	dead := strings.NewReplacer("shop.", "dead.")
	run("before anything has worked", dead.Replace(getShop), accesslog.Failed)
	p.clock.Add(int64(time.Hour))
	run("a working site", getShop, accesslog.Served)
	for _, text := range []string{getShop, postShop} {
		if refused, failed := run("a site that is down", dead.Replace(text), accesslog.Refused); refused < 8 || failed > 0 {
			t.Errorf("a site that is down: %d attempts were refused and %d failed", refused, failed)
		}
	}
	for _, m := range p.mocks {
		m.fault.Store(502)
	}
	for _, text := range []string{getShop, getFrom("new.example")} {
		if refused, failed := run("all proxies return 502", text, accesslog.Failed); refused > 0 || failed < 8 {
			t.Errorf("all proxies return 502: %d attempts were refused and %d failed", refused, failed)
		}
	}
}

func TestTruncatedResponse(t *testing.T) {
	const head = "HTTP/1.1 200 OK\r\nContent-Length: 1000000000\r\n\r\n"
	for want, body := range map[accesslog.Result]func(net.Conn){
		accesslog.Failed: func(c net.Conn) { _, _ = io.WriteString(c, "part") },
		accesslog.Rejected: func(c net.Conn) {
			for err := error(nil); err == nil; {
				_, err = c.Write(make([]byte, 4096))
			}
		},
	} {
		log := make(accessEntries, 1)
		proxy := proxytest.Start(t, proxytest.Options{Protocol: httpProxy, Talk: func(c net.Conn) {
			_, _ = c.Read(make([]byte, 4096))
			_, _ = io.WriteString(c, head)
			body(c)
		}})
		conn := start(t, log.attach, through(t, proxy)).dial()
		_, _ = io.WriteString(conn, getShop)
		if want == accesslog.Rejected {
			_, _ = conn.Read(make([]byte, 1))
			_ = conn.Close()
		}
		log.expect(t, "the download", want)
	}
}

// Clients that time out before the gateway does must not hide an outage.
func TestClientLeavesEmptyPool(t *testing.T) {
	log := make(accessEntries, 1)
	empty := through(t)
	empty.OnUnavailable, empty.WaitTimeout = controlplanev1.OnUnavailable_ON_UNAVAILABLE_WAIT, time.Hour
	g := start(t, log.attach, empty)
	conn := g.dial()
	_, _ = io.WriteString(conn, getShop)
	systest.Until(t, "the request to wait", func() bool { return g.Stats.Waiting.Load() == 1 })
	_ = conn.Close()
	log.expect(t, "the request", accesslog.Failed)
}

func TestSiteThatShedsLoadIsRefused(t *testing.T) {
	log := make(accessEntries, 16)
	p := startMocks(t, 3, func(o *forward.Options, _ *rule) { log.attach(o) })
	for range 3 {
		p.do(getShop)
		log.expect(t, "a request", accesslog.Served)
	}
	for _, m := range p.mocks {
		m.fault.Store(503)
	}
	p.do(getShop)
	log.expect(t, "503 through proxies that have just worked", accesslog.Refused)
}
