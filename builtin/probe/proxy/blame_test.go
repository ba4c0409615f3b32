package proxy_test

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/builtin/probe/proxy"
	"github.com/dodona-project/dodona/internal/testing/proxytest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestWhoseFailureItIs(t *testing.T) {
	const (
		own         = controlplanev1.SiteFailure_SITE_FAILURE_UNSPECIFIED
		refused     = controlplanev1.SiteFailure_SITE_FAILURE_REFUSED
		unreachable = controlplanev1.SiteFailure_SITE_FAILURE_UNREACHABLE
	)
	site := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		switch r.URL.Path {
		case "/403":
			w.WriteHeader(http.StatusForbidden)
		case "/reset":
			panic(http.ErrAbortHandler)
		case "/hang":
			<-r.Context().Done()
		}
	}))
	defer site.Close()
	untrusted := httptest.NewTLSServer(nil)
	defer untrusted.Close()
	for _, protocol := range []controlplanev1.Proxy_Protocol{overHTTP, overSOCKS} {
		for name, c := range map[string]struct {
			url     string
			options proxytest.Options
			want    controlplanev1.SiteFailure
		}{
			"site refuses":      {url: site.URL + "/403", want: refused},
			"site resets":       {url: site.URL + "/reset", want: unreachable},
			"site hangs":        {url: site.URL + "/hang", want: unreachable},
			"site is closed":    {url: "https://127.0.0.1:1/", want: unreachable},
			"wrong body":        {url: site.URL, want: own},
			"wrong certificate": {url: untrusted.URL, want: own},
			"wrong login":       {site.URL, proxytest.Options{Username: "u", Password: "other"}, own},
			"proxy closes":      {site.URL, proxytest.Options{Talk: func(net.Conn) {}}, own},
			"proxy hangs":       {site.URL, proxytest.Options{Talk: func(c net.Conn) { _, _ = io.Copy(io.Discard, c) }}, own},
		} {
			c.options.Protocol = protocol
			s := proxytest.Start(t, c.options)
			req := &pluginv1.CheckRequest{Level: aim, Url: c.url, Proxy: s.Proxy(), Credential: &controlplanev1.Credential{}}
			req.Proxy.Health = controlplanev1.Health_HEALTH_AVAILABLE
			within := long
			switch name {
			case "proxy hangs":
				within = 200 * time.Millisecond
			case "site hangs":
				within = 3 * time.Second
			}
			config := proxy.Config{ExpectBody: "hello", BasicTarget: site.Listener.Addr().String()}
			r, text := run(t, s, config, within, req)
			if r.Result != controlplanev1.HealthObservation_RESULT_FAILURE || r.SiteFailure != c.want {
				t.Errorf("%v, %s: %s with %v, want %v (%s)", protocol, name, text, r.SiteFailure, c.want, r.Detail)
			}
			s.Close()
		}
	}
}

func TestWhosePageItIs(t *testing.T) {
	var requests atomic.Int32
	notice := func(r *http.Request) string {
		return fmt.Sprintf("Cannot fetch http://%s%s: no quota left. Request a%dF", r.Host, r.URL.RequestURI(), requests.Add(1))
	}
	unknown := func(r *http.Request) bool { return strings.Contains(r.Host, ".invalid") }
	type response func(*http.Request) (int, string)
	always := func(status int) response { return func(r *http.Request) (int, string) { return status, notice(r) } }
	for name, c := range map[string]struct {
		respond response
		own     bool
	}{
		"402":        {always(402), true},
		"403":        {always(403), true},
		"429":        {always(429), true},
		"451":        {always(451), true},
		"empty page": {func(*http.Request) (int, string) { return 402, "" }, true},
		"502":        {always(502), false},
		"another page": {respond: func(r *http.Request) (int, string) {
			if unknown(r) {
				return 403, notice(r)
			}
			return 403, "No robots"
		}},
		"another status": {respond: func(r *http.Request) (int, string) {
			if unknown(r) {
				return 404, ""
			}
			return 403, ""
		}},
	} {
		s := proxytest.Start(t, proxytest.Options{Protocol: overHTTP, Talk: func(conn net.Conn) {
			in := bufio.NewReader(conn)
			r, err := http.ReadRequest(in)
			if err != nil {
				return
			}
			if unknown(r) && strings.Contains(r.RequestURI, "key") {
				t.Errorf("the query was sent to another host: %s", r.RequestURI)
			}
			if r.Method == http.MethodConnect { // the page takes the place of the TLS handshake
				_, _ = io.WriteString(conn, "HTTP/1.1 200 OK\r\n\r\n")
				_, _ = in.Peek(1)
			}
			status, body := c.respond(r)
			_, _ = fmt.Fprintf(conn, "HTTP/1.1 %d No\r\nContent-Length: %d\r\n\r\n%s", status, len(body), body)
			_, _ = io.Copy(io.Discard, in)
		}})
		for _, url := range []string{"http://shop.example/cart?key=abc", "https://shop.example/"} {
			r, text := run(t, s, proxy.Config{}, long, &pluginv1.CheckRequest{Level: aim, Url: url})
			own := r.SiteFailure == controlplanev1.SiteFailure_SITE_FAILURE_UNSPECIFIED
			if own != c.own || own && text != "FAILURE PROXY_STATUS" {
				t.Errorf("%s, %s: %s with %v (%s)", name, url, text, r.SiteFailure, r.Detail)
			}
		}
		s.Close()
	}
}
