//go:build linux

package sidecar

import (
	"fmt"
	"io"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
)

func TestAUserKeepsTheirVariantAtEveryHop(t *testing.T) {
	s := newSystem(t)
	for _, variant := range []string{"v1", "v2"} {
		_, app := s.serveHTTP(func(w http.ResponseWriter, _ *http.Request) { _, _ = io.WriteString(w, variant) })
		s.start("register", "ledger", "--variant %s --address %s", variant, app)
	}
	s.dona("flag set ledger new --percent 50 --variant v2")
	// Each hop makes two concurrent calls, with the one header that the request's path names.
	var spans atomic.Int64
	hop := func(service, next string) {
		local := s.Address()
		_, app := s.serveHTTP(func(w http.ResponseWriter, r *http.Request) {
			name := r.URL.Path[1:]
			var responses [2]string
			var calls sync.WaitGroup
			for i := range responses {
				value := r.Header.Get(name)
				if name == "Traceparent" {
					value = fmt.Sprintf("%s%016x-01", value[:36], spans.Add(1))
				}
				calls.Go(func() { responses[i] = get("http://"+local+r.URL.Path, name, value) })
			}
			calls.Wait()
			_, _ = fmt.Fprint(w, responses)
		})
		s.secure(service, "--call "+next+"="+local, app)
	}
	hop("pay", "ledger")
	hop("front", "pay")
	proxy := func(service string) string {
		address := s.Address()
		s.Background("edge", "dona proxy --listen %s --service %s --unit-header X-User --identity %s", address, service, s.identity("edge"))
		s.awaitResponse("http://"+address+"/X-Request-Id", "200")
		return "http://" + address
	}
	front, ledger := proxy("front"), proxy("ledger")

	users := map[string]int{}
	for i := range 40 {
		user := fmt.Sprint("user-", i)
		variant := strings.TrimPrefix(get(ledger, "X-User", user), "200 ")
		users[variant]++
		want := fmt.Sprintf("200 [200 [200 %s 200 %[1]s] 200 [200 %[1]s 200 %[1]s]]", variant)
		s.expect(get(front+"/X-Request-Id", "X-User", user), want)
		s.expect(get(front+"/Traceparent", "X-User", user, "Traceparent", fmt.Sprintf("00-%032x-00000000000000ff-01", i+1)), want)
	}
	if users["v1"] == 0 || users["v2"] == 0 {
		t.Errorf("the users have these variants: %v", users)
	}
}

// In a pod, the application stops after dona has got its signal, and may still make calls.
func TestCallsOutlastTheEndpointOfDonaRegister(t *testing.T) {
	s := newSystem(t)
	_, app := s.serveHTTP(describeRequest)
	s.secure("ledger", "", app)
	local := s.Address()
	pay, _ := s.secure("pay", "--stop-timeout 1h --call ledger="+local, app)
	s.awaitResponse("http://"+local, "200")

	pay.Signal(syscall.SIGTERM)
	pay.WaitForOutput("keeping the ports of --call open")
	s.expect(get("http://"+local), "200 HTTP/1.1 / caller=[pay] [] unit=[] for=[127.0.0.1]")
	pay.Signal(syscall.SIGTERM)
	pay.ExpectExit(0)
}

func TestACommandStartsInFrontOfARunningServer(t *testing.T) {
	s := newSystem(t, "python3")
	_, backend := s.serveHTTP(describeRequest)
	port := s.Port()
	s.start("register", "pay", "--variant v1 --address 127.0.0.1:%s --health http://%s/ -- python3 -m http.server -b 127.0.0.1 %[1]s", port, backend)
}
