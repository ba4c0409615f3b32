//go:build linux

package pools

import (
	"flag"
	"fmt"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

var turnover = flag.Duration("turnover", 0, "in TestListTurnover, replace the lists every 10 s for this long, instead of once")

// TestListTurnover replaces the whole list of every kind of source while two gateways serve requests.
func TestListTurnover(t *testing.T) {
	s := newSandbox(t, "squid", "tinyproxy", "microsocks")
	var programs []string
	for _, proxy := range realProxies[:3] {
		programs = append(programs, s.startRealProxy(proxy.command, proxy.config))
	}
	vendor := systest.Serve(s, func(w http.ResponseWriter, r *http.Request) { http.ServeFile(w, r, s.Path("list")) })
	targets := map[string]string{}
	var upstreams, routings string
	for name, source := range map[string]string{
		"file":       "{type: file, path: list, interval: 1s}",
		"shared":     "{type: file, path: list, interval: 1s}, shared: true",
		"static":     "{type: static, proxies: [LIST]}",
		"sync":       "{type: http, url: 'http://" + vendor + "', interval: 1s, mode: sync}",
		"accumulate": "{type: http, url: 'http://" + vendor + "', interval: 1s}",
	} {
		targets[name] = systest.Serve(s, hello)
		_, port, _ := strings.Cut(targets[name], ":")
		upstreams += fmt.Sprintf("- {name: %s, protocol: http, source: %s, allowAddresses: [loopback], check: {probeConfig: {basic_target: %q}}}\n", name, source, targets[name])
		routings += fmt.Sprintf("- {name: %s, upstreams: [{name: %[1]s}], match: {ports: [%s]}, targetPolicy: {allowPrivate: true, allowPorts: [%[2]s]}}\n", name, port)
	}
	// replace lists the programs at new, slow addresses, and waits until only those are in use.
	replace := func() {
		var list []string
		for i, address := range programs {
			relay := s.Relay(address)
			relay.Impair(systest.Impairment{}, systest.Impairment{Delay: time.Second / 2})
			list = append(list, realProxies[i].scheme+"://"+relay.Address)
		}
		s.Must(os.Rename(s.Write("next", strings.Join(list, "\n")), s.Path("list")))
		s.Write("pool.yaml", "cluster: {id: default}\nupstreams:\n"+strings.Replace(upstreams, "LIST", strings.Join(list, ", "), 1)+"routings:\n"+routings)
		s.AwaitOutput("dona pool config publish pool.yaml", "revision")
		systest.Until(s, "the new list", func() bool {
			listed := 0
			for line := range strings.Lines(s.Sh("dona pool proxies --state available")) {
				if cells := strings.Fields(line); slices.Contains(list, cells[2]) {
					listed++
				} else if cells[1] != "accumulate" && cells[1] != "UPSTREAM" {
					return false
				}
			}
			return listed == len(targets)*len(list)
		})
	}
	s.StartHost("--dev --pool-lists-dir .")
	gateways := []string{s.Address(), s.Address()}
	s.Write("empty.yaml", "cluster: {id: default}\nupstreams: []\nroutings: []")
	s.AwaitOutput("dona pool config publish empty.yaml", "revision")
	for _, listen := range gateways {
		s.Background(listen, "proxy-gateway -dev -control-plane %s -listen %s", s.Host, listen).WaitForOutput("msg=listening")
	}
	replace()

	var stop atomic.Bool
	var ready, clients sync.WaitGroup
	defer clients.Wait()
	defer stop.Store(true)
	for _, listen := range gateways {
		for name, target := range targets {
			c := s.poolClient("http://"+listen, target)
			ready.Add(1)
			clients.Go(func() {
				sent, failed := c.sendUntil(&stop, ready.Done)
				if t.Logf("%s: %d of %d requests failed", name, failed, sent); failed > 0 || sent == 0 {
					t.Fail()
				}
			})
		}
	}
	ready.Wait()
	if *turnover == 0 {
		replace()
	}
	for range *turnover / (10 * time.Second) {
		pace := time.After(10 * time.Second)
		replace()
		<-pace
	}
}

// sendUntil waits for a first success and calls ready. It then starts four requests a second.
func (c poolClient) sendUntil(stop *atomic.Bool, ready func()) (sent, failed int32) {
	tick := time.Tick(time.Second / 4)
	for began := time.Now(); c.get() == "" && time.Since(began) < systest.Patience; {
		<-tick
	}
	ready()
	var requests sync.WaitGroup
	var failures atomic.Int32
	for ; !stop.Load(); <-tick {
		sent++
		requests.Go(func() {
			if c.get() == "" {
				failures.Add(1)
			}
		})
	}
	requests.Wait()
	return sent, failures.Load()
}

func TestStickyClientLeavesFrozenProxy(t *testing.T) {
	s := newSandbox(t, "tinyproxy", "curl")
	target, tiny := systest.Serve(s, hello), s.startRealProxy(realProxies[1].command, realProxies[1].config)
	relays := []*systest.Relay{s.Relay(tiny), s.Relay(tiny)}
	s.Write("list", "http://"+relays[0].Address+"\nhttp://"+relays[1].Address)
	p, _, listen, _ := s.servePool(target, "list --rotate-every 1h")
	s.UntilPrinted(`"owned_proxies":2`, "dona pool workers --json")
	for id := range s.poolClient("http://"+listen, target).expectRotation(1) {
		for _, relay := range relays {
			if strings.Contains(s.Sh("dona pool proxies | grep %s", id), relay.Address+" ") {
				relay.Impair(systest.Impairment{Drop: true}, systest.Impairment{})
			}
		}
	}
	// The client gives up long before the gateway's handshake timeout.
	for request := 1; s.Sh("curl -s -m 2 -p -x %s http://%s/ || true", listen, target) != "hello"; request++ {
		if request == 8 { // 3 is enough unless the machine stalls
			t.Fatalf("%d requests failed:\n%s", request, p.Output())
		}
		t.Logf("request %d failed", request)
	}
}
