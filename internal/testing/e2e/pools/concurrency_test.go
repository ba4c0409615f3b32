//go:build linux

package pools

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestExplicitConcurrencyAppliesToOneAddress(t *testing.T) {
	s := newSandbox(t)
	const logins = 60
	for _, command := range []string{"check", "serve --listen 127.0.0.1:0"} {
		// The vendor responds only when all logins are being checked concurrently.
		var arrived atomic.Int32
		all := make(chan struct{})
		vendor := systest.Serve(s, func(_ http.ResponseWriter, r *http.Request) {
			if arrived.Add(1) == logins {
				close(all)
			}
			select {
			case <-all:
			case <-r.Context().Done():
				t.Errorf("dona pool %s ran only %d checks concurrently", command, arrived.Load())
			}
		})
		s.Sh("seq -f 'http://user%%g:pw@%s' %d >list", vendor, logins)
		name, _, _ := strings.Cut(command, " ")
		p := s.Background(name, "dona pool %s list --concurrency 100 --allow-private --proxy-timeout 1m --check-url http://%s", command, vendor)
		p.WaitForOutput(map[string]string{"check": "60 of 60 proxies passed", "serve": "60 available"}[name])
	}
}

func TestVendorWithAPortPerSession(t *testing.T) {
	for name, reject := range map[string]func(http.ResponseWriter){
		"429":    func(w http.ResponseWriter) { w.WriteHeader(http.StatusTooManyRequests) },
		"closes": func(http.ResponseWriter) { panic(http.ErrAbortHandler) },
	} {
		t.Run(name, func(t *testing.T) {
			s := newSandbox(t)
			const sessions, limit = 60, 20
			var active atomic.Int32
			var list strings.Builder
			for range sessions {
				address := systest.Serve(s, func(w http.ResponseWriter, _ *http.Request) {
					if active.Add(1) > limit {
						active.Add(-1)
						reject(w)
						return
					}
					<-time.After(time.Second) // the vendor's latency
					active.Add(-1)
				})
				fmt.Fprintf(&list, "http://user:pw@%s\n", address)
			}
			s.Write("list", list.String())
			args := "list --allow-private --proxy-timeout 1m --check-url http://" + s.Address()
			s.MustPrint(0, "60 of 60 proxies passed", "dona pool check "+args)

			p := s.Background("serve", "dona pool serve --listen 127.0.0.1:0 %s", args)
			p.WaitForOutput("60 available")
			if output := p.Output(); strings.Contains(output, "SUSPECT") || strings.Contains(output, "UNHEALTHY") {
				t.Errorf("the vendor's limit was blamed on proxies:\n%s", output)
			}
		})
	}
}
