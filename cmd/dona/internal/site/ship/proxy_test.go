package ship

import (
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
)

func checkVisit(t *testing.T, v visit, wantWarning, wantError string) {
	t.Helper()
	patience := proxyPatience
	proxyPatience = 0
	defer func() { proxyPatience = patience }()
	warning, err := v.check(t.Context())
	if !strings.Contains(warning, wantWarning) || (warning == "") != (wantWarning == "") {
		t.Errorf("got the warning %q, want %q", warning, wantWarning)
	}
	if !strings.Contains(fmt.Sprint(err), wantError) || (err == nil) != (wantError == "") {
		t.Errorf("got the error %v, want %q", err, wantError)
	}
}

func TestRequestThroughTheProxy(t *testing.T) {
	for _, c := range []struct {
		home, health     int
		body             string
		warning, failure string
	}{
		{home: 200, health: 500},
		{home: 302, health: 500},
		{home: 401, health: 500},
		{home: 404, health: 200, warning: "status 404"},
		{home: 500, health: 200, warning: "although /up works"},
		{home: 500, health: 500, failure: "status 500"},
		{home: 503, health: 503, body: "no endpoint can serve this request\n", failure: "status 503"},
		{home: 503, health: 503, body: "Back soon", failure: "status 503"},
		{home: 503, health: 503, failure: "status 503"},
	} {
		proxy := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			w.WriteHeader(map[string]int{"example.com/": c.home, "example.com/up": c.health}[r.Host+r.URL.Path])
			_, _ = io.WriteString(w, c.body)
		}))
		checkVisit(t, visit{addresses: []string{proxy.Listener.Addr().String()}, scheme: "http", host: "example.com", health: "/up"}, c.warning, c.failure)
		proxy.Close()
	}
}

func TestStatus503PassesOnlyIfTheApplicationReturnedItBefore(t *testing.T) {
	respond := func(status int, body string) http.HandlerFunc {
		return func(w http.ResponseWriter, _ *http.Request) { http.Error(w, body, status) }
	}
	closed, noVersion := respond(503, "Back soon"), respond(503, "no endpoint can serve this request")
	for name, c := range map[string]struct {
		before, after    http.HandlerFunc
		warning, failure string
	}{
		"first version":      {before: noVersion, after: closed, failure: "application's own response"},
		"site that worked":   {before: respond(200, "Home"), after: closed, failure: "application's own response"},
		"site that failed":   {before: respond(500, "Oops"), after: closed, failure: "application's own response"},
		"no response before": {before: func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) }, after: closed, failure: "status 503"},
		"maintenance":        {before: closed, after: closed, warning: "closed for maintenance"},
		"reopened":           {before: closed, after: respond(200, "Home")},
		"closed, then gone":  {before: closed, after: noVersion, failure: "status 503"},
		"closed, then fails": {before: closed, after: respond(500, "Oops"), failure: "status 500"},
	} {
		t.Run(name, func(t *testing.T) {
			visitTo := func(handler http.Handler) visit {
				proxy := httptest.NewServer(handler)
				t.Cleanup(proxy.Close)
				return visit{addresses: []string{proxy.Listener.Addr().String()}, scheme: "http", host: "example.com"}
			}
			v := visitTo(c.after)
			v.wasClosed = visitTo(c.before).isClosed(t.Context())
			checkVisit(t, v, c.warning, c.failure)
		})
	}
}

func TestAMissingCertificateIsAWarning(t *testing.T) {
	proxy := httptest.NewUnstartedServer(nil)
	proxy.Config.ErrorLog = log.New(io.Discard, "", 0)
	proxy.TLS = &tls.Config{GetCertificate: func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return nil, errors.New("none") }}
	proxy.StartTLS()
	defer proxy.Close()
	checkVisit(t, visit{addresses: []string{proxy.Listener.Addr().String()}, scheme: "https", host: "example.com"}, "no certificate for example.com", "")
}
