//go:build linux

package rehearsals

import (
	"io"
	"net/http"
	"net/http/httptest"
	"sync/atomic"
	"testing"
)

func TestRehearsalFollowsAMoveToMTLS(t *testing.T) {
	s := newSandbox(t)
	s.StartMTLSHost()
	s.Enroll("web")
	site := func(about int) (address string, requests *atomic.Int64) {
		requests = new(atomic.Int64)
		app := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			requests.Add(1)
			w.Header().Set("Content-Type", "text/html")
			if r.URL.Path == "/about" {
				w.WriteHeader(about)
			}
			_, _ = io.WriteString(w, `<!doctype html><title>Shop</title><h1>Shop</h1><a href="/about">About us</a>`)
		}))
		s.Cleanup(app.Close)
		return app.Listener.Addr().String(), requests
	}
	withMTLS := func(variant string, about int) string {
		app, _ := site(about)
		address := s.Address()
		s.RegisterWeb(variant, address+" --mtls --app-address "+app)
		return address
	}
	plain, plainRequests := site(http.StatusOK)
	s.RegisterWeb("v1", plain)
	secured := withMTLS("v2", http.StatusOK)
	withMTLS("v3", http.StatusNotFound)
	s.Sh("dona share set web --consumer shop")

	const rehearse = "dona rollout start web --rehearse --explore links "
	s.MustPrint(0, "no difference on 2 pages", rehearse+"--stable v1 --canary v2 --dry-run")
	s.Sh("dona rollout weights web v2=100")
	s.MustPrint(1, "GET /about on v3 returns 404", rehearse+"--stable v2 --canary v3 --watch")

	s.Sh("dona policy set web --plaintext=false")
	before := plainRequests.Load()
	s.MustPrint(0, "v1 has no endpoint", rehearse+"--stable v1 --canary v2 --dry-run")
	if plainRequests.Load() != before {
		t.Error("the rehearsal sent plaintext to a service that forbids it")
	}
	s.MustPrint(11, "--mtls", "dona compare http://"+secured+" http://"+secured)
}
