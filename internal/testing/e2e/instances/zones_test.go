//go:build linux

package instances

import (
	"fmt"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/e2e/shell"
	"github.com/dodona-project/dodona/internal/testing/systest"
)

// zoneTraffic calls each zone's proxy until every caller has made 100 calls after during
// returns. It fails the test if a call fails, and returns each zone's share of local calls.
func (s *sandbox) zoneTraffic(proxies map[string]string, during func()) map[string]float64 {
	var mu sync.Mutex
	calls, local := map[string]float64{}, map[string]float64{}
	done := make(chan struct{})
	var callers sync.WaitGroup
	for zone, proxy := range proxies {
		for range 2 {
			callers.Go(func() {
				for left := 100; left > 0; time.Sleep(5 * time.Millisecond) {
					status, body := systest.Get("http://" + proxy)
					if status != 200 {
						s.Errorf("a call from zone %s failed: %d %s", zone, status, body)
						return
					}
					mu.Lock()
					if calls[zone]++; strings.HasPrefix(body, zone) {
						local[zone]++
					}
					mu.Unlock()
					select {
					case <-done:
						left--
					default:
					}
				}
			})
		}
	}
	func() {
		defer callers.Wait()
		defer close(done)
		systest.Until(s, "traffic", func() bool {
			mu.Lock()
			defer mu.Unlock()
			return s.Failed() || calls["a"] >= 20 && calls["b"] >= 20
		})
		during()
	}()
	for zone := range calls {
		local[zone] /= calls[zone]
	}
	s.Logf("calls %v, local share %.3v", calls, local)
	return local
}

func TestCallsStayInTheirZoneAndSurviveItsLoss(t *testing.T) {
	s := newSandbox(t, "nginx")
	host := s.StartHost("--dev")
	s.Sh("dona policy set web --strategy same-zone")
	running := map[string]map[string]*shell.Process{"a": {}, "b": {}}
	startZone := func(zone string) {
		clear(running[zone])
		for range 2 {
			name, address := fmt.Sprint(zone, s.Started), s.Address()
			s.Write(name+".conf", "master_process off;\n"+fmt.Sprintf(shell.NginxConfig, name, address))
			running[zone][name] = s.Background(name, "dona register web --variant v1 --zone %s --address %s -- nginx -e stderr -p $PWD -c %s.conf", zone, address, name)
		}
		for _, p := range running[zone] {
			p.WaitForOutput("endpoint registered")
		}
	}
	killZone := func(zone string) {
		for name := range running[zone] {
			s.Must(syscall.Kill(s.AwaitPID(name+".pid"), syscall.SIGKILL))
		}
	}
	startZone("a")
	startZone("b")
	proxies := map[string]string{"a": s.Address(), "b": s.Address()}
	s.Background("proxy-a", "dona proxy --service web --listen %s --zone a", proxies["a"]).WaitForOutput("listening")
	s.Background("proxy-b", "env DONA_ZONE=b dona proxy --service web --listen %s", proxies["b"]).WaitForOutput("listening")
	expectLocal := func() {
		s.ExpectEndpoints(4, 0) // a killed endpoint that is still listed sends calls to the other zone
		for zone := range proxies {
			s.UntilPrinted(fmt.Sprintf("100.0%% to %q", zone), "dona explain web --zone "+zone)
		}
		systest.Until(s, "the proxies to apply the plan", func() bool { return s.WebStatus().GetWatchers().GetOnCurrentVersion() == 2 })
		if local := s.zoneTraffic(proxies, func() {}); min(local["a"], local["b"]) < 0.95 {
			t.Errorf("local shares %v, want at least 0.95", local)
		}
	}
	expectLocal()

	s.zoneTraffic(proxies, func() {
		for _, p := range running["a"] {
			p.Signal(syscall.SIGTERM)
		}
		for _, p := range running["a"] {
			p.ExpectExit(0)
		}
	})
	startZone("a")
	expectLocal()

	s.zoneTraffic(proxies, func() { killZone("b") })
	startZone("b")
	expectLocal()

	host.SignalGroup(syscall.SIGKILL)
	host.ExpectExit(-1)
	s.zoneTraffic(proxies, func() { killZone("a") })
}
