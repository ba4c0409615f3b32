package proxy

import (
	"net/http"
	"net/http/httptest"
	"testing"
)

func TestStoppingSendsGoAway(t *testing.T) {
	s := &Server{}
	s.stopping.Store(true)
	front := httptest.NewUnstartedServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Client", r.RemoteAddr)
		(&response{ResponseWriter: w, server: s, request: r}).WriteHeader(http.StatusOK)
	}))
	front.EnableHTTP2 = true
	front.StartTLS()
	defer front.Close()
	for clients, n := map[string]bool{}, 0; len(clients) < 2; n++ {
		resp, err := front.Client().Get(front.URL)
		if err != nil || resp.Body.Close() != nil || resp.ProtoMajor != 2 || n == 1000 {
			t.Fatalf("after %d requests on one connection: %v, %v", n, resp, err)
		}
		clients[resp.Header.Get("Client")] = true
	}
}
