package register

import (
	"crypto/tls"
	"fmt"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/process/loopback"
)

func TestHealthCheckCauses(t *testing.T) {
	app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/hang" {
			<-r.Context().Done()
		} else if r.Host != "shop.test:8443" {
			w.WriteHeader(http.StatusBadRequest)
		}
	}))
	defer app.Close()
	closed, err := loopback.Free()
	if err != nil {
		t.Fatal(err)
	}
	for want, h := range map[string]Health{
		"<nil>":                       {URL: app.URL, Host: "shop.test:8443", Timeout: time.Minute},
		"GET /up returned status 400": {URL: app.URL + "/up?key=secret", Timeout: time.Minute},
		"no response within 10ms":     {URL: app.URL + "/hang?key=secret", Timeout: 10 * time.Millisecond},
		"refused":                     {URL: "http://" + closed + "/?key=secret", Timeout: time.Minute},
	} {
		if got := fmt.Sprint(h.check(t.Context(), closed)); !strings.Contains(got, want) || strings.Contains(got, "secret") {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestHealthHostIsTheTLSServerName(t *testing.T) {
	names := make(chan string, 1)
	app := httptest.NewUnstartedServer(nil)
	app.Config.ErrorLog = log.New(io.Discard, "", 0)
	app.TLS = &tls.Config{GetConfigForClient: func(hello *tls.ClientHelloInfo) (*tls.Config, error) {
		names <- hello.ServerName
		return nil, nil
	}}
	app.StartTLS()
	defer app.Close()
	if (Health{URL: app.URL, Host: "shop.test:8443", Timeout: time.Minute}).check(t.Context(), "") == nil {
		t.Error("an untrusted certificate passed")
	}
	if name := <-names; name != "shop.test" {
		t.Errorf("the server name is %q", name)
	}
}

func TestRedirectToHTTPSPassesAndIsReported(t *testing.T) {
	for location, want := range map[string]bool{"https://shop.test/up": true, "https://shop.test/login": false, "/up/": false} {
		app := httptest.NewServer(http.RedirectHandler(location, http.StatusMovedPermanently))
		var reported bool
		h := Health{URL: app.URL + "/up", Timeout: time.Minute, onHTTPSRedirect: func() { reported = true }}
		if err := h.check(t.Context(), ""); err != nil || reported != want {
			t.Errorf("%s: error %v, reported %t", location, err, reported)
		}
		app.Close()
	}
}
