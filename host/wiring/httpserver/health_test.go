package httpserver

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
)

func TestLivenessFailsWhileWritesAreStuck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s, err := embedded.Open(t.TempDir()+"/data", embedded.Options{})
		if err != nil {
			t.Fatal(err)
		}
		defer s.Close()
		server := &Server{o: Options{Store: s}}
		expect := func(code int, body string) {
			t.Helper()
			w := httptest.NewRecorder()
			server.serveLiveness(w, nil)
			if w.Code != code || !strings.Contains(w.Body.String(), body) {
				t.Errorf("got %d %q, want %d %q", w.Code, w.Body, code, body)
			}
		}
		release, done := make(chan struct{}), make(chan error)
		go func() {
			done <- s.Update(t.Context(), store.Soft, func(store.Tx) error { <-release; return nil })
		}()
		time.Sleep(maxWriteStall)
		expect(http.StatusOK, "ok")
		time.Sleep(time.Second)
		expect(http.StatusServiceUnavailable, "none has completed for 1m1s")
		close(release)
		if err := <-done; err != nil {
			t.Error(err)
		}
		expect(http.StatusOK, "ok")
	})
}
