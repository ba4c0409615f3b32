package proxy_test

import (
	"io"
	"net"
	"net/http"
	"net/http/httptest"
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
			if name == "proxy hangs" {
				within = 200 * time.Millisecond
			} else if name == "site hangs" {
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
