package verdictsim

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"
	"time"
)

// browserAt returns a function that loads pages from one address, with a cookie jar of its own.
func (s *simulation) browserAt(address int) func(host, path string) {
	var cookie string
	return func(host, path string) {
		req := s.newRequest(&exchange{request: request{client: address, method: http.MethodGet, path: path, status: http.StatusOK, bytes: 2000}})
		req.Host = host
		req.Header.Set("Cookie", cookie)
		response := httptest.NewRecorder()
		s.proxies[0].ServeHTTP(response, req)
		if issued, _, set := strings.Cut(response.Header().Get("Set-Cookie"), ";"); set {
			cookie = issued
		}
		time.Sleep(50 * time.Millisecond)
	}
}

func TestStrangersDoNotChooseTheRehearsedPages(t *testing.T) {
	for name, c := range map[string]struct{ addresses, invented int }{
		"scanners": {3, 0}, "invented paths": {3, 225}, "visitors at one address": {1, 225},
	} {
		t.Run(name, func(t *testing.T) {
			visit := func(s *simulation) {
				visitors := []func(host, path string){s.browserAt(0), s.browserAt(1 % c.addresses), s.browserAt(2 % c.addresses)}
				for i := range 12 {
					visitors[i%3]("example.org", "/cart")
				}
				s.browserAt(100)("192.0.2.7", "/")
				s.browserAt(100)("example.org", "/.env")
				s.browserAt(101)("example.org", "/.env")
				first, second := s.browserAt(102), s.browserAt(102)
				for i := range c.invented {
					invented := fmt.Sprintf("/p%c%c", 'a'+i%26, 'a'+i/26)
					first("example.org", invented)
					first("example.org", invented)
					second("example.org", invented)
					time.Sleep(time.Second) // within the proxy's limit on reports
				}
				time.Sleep(time.Minute)
				must(s.t, s.rollouts.Start(s.t.Context(), "test", s.spec()))
			}
			scenario{trace: steady, rehearse: true, before: time.Millisecond, begin: visit}.run(t, func(t *testing.T, s *simulation) {
				time.Sleep(time.Minute)
				s.mu.Lock()
				defer s.mu.Unlock()
				if !slices.ContainsFunc(s.rehearsed, func(req *http.Request) bool { return req.URL.Path == "/cart" }) {
					t.Error("/cart was not rehearsed")
				}
				for _, req := range s.rehearsed {
					if req.Host != "example.org" || req.URL.Path == "/.env" {
						t.Fatalf("%s%s was rehearsed", req.Host, req.URL.Path)
					}
				}
			})
		})
	}
}
