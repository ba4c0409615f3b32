package pool_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/healthcheck"
	"github.com/dodona-project/dodona/host/pool"
	"github.com/dodona-project/dodona/host/pool/ownership"
	"github.com/dodona-project/dodona/host/store"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

const (
	plainHTTP = controlplanev1.Proxy_PROTOCOL_HTTP
	socks4    = controlplanev1.Proxy_PROTOCOL_SOCKS4

	oneUpstream = `
cluster: {id: c1}
upstreams: [{name: dc, protocol: http, shared: %t, source: {type: static, proxies: []}}]
routings: [{name: all, upstreams: [{name: dc}]}]
`
)

// importList imports into dc, and returns the IDs of all proxies.
func (w *world) importList(list string) (ids []string) {
	w.t.Helper()
	_, err := w.p.Import(w.ctx, operator, &controlplanev1.ImportProxiesRequest{Upstream: "dc", List: list})
	w.must(err)
	for id := range w.proxies() {
		ids = append(ids, id)
	}
	return ids
}

// checkAsHost reports one result for every due task, and returns their number.
func (c *clinic) checkAsHost(result controlplanev1.HealthObservation_Result, detected controlplanev1.Proxy_Protocol) int {
	c.t.Helper()
	tasks, _, err := c.brokers[1].Claim(c.ctx, healthcheck.Claim{Checker: "host-1", Most: 10, Scope: 10})
	c.must(err)
	for _, task := range tasks {
		r := c.seen(task, result)
		r.Protocol = detected
		_, err := c.brokers[1].Report(c.ctx, "host-1", []healthcheck.Report{r})
		c.must(err)
	}
	return len(tasks)
}

func TestDetectedProtocolIsKept(t *testing.T) {
	onEachStore(t, fmt.Sprintf(oneUpstream, false), func(t *testing.T, c *clinic) {
		id := c.importList("192.0.2.1:1080")[0]
		if want := pool.ProxyID("dc", pool.Listed{Protocol: plainHTTP, Host: "192.0.2.1", Port: 1080}); id != want || !c.proxy(id).Proxy.ProtocolHint {
			t.Fatalf("%v, want a hint and the ID %s", c.proxy(id), want)
		}
		c.look()
		c.clock.advance(2 * time.Second)
		c.checkAsHost(good, socks4)
		for range 2 {
			if s := c.proxy(id); s.State != ownership.Available || s.Proxy.Protocol != socks4 || s.Proxy.ProtocolHint {
				t.Fatal(s)
			}
			c.importList("192.0.2.1:1080")
		}
		c.find(ownership.Unhealthy, id)
		c.importList("192.0.2.1:1080")
		if p := c.proxy(id).Proxy; p.Protocol != socks4 || !p.ProtocolHint {
			t.Errorf("an unhealthy proxy is not detected again, starting with SOCKS4: %v", p)
		}
		c.find(ownership.Available, id)
		resp, err := c.p.Extract(c.ctx, operator, &controlplanev1.ExtractRequest{IdempotencyKey: "k", Upstream: "dc", Count: 1, Protocol: socks4})
		if err != nil || resp.Proxies[0].Proxy.Protocol != socks4 {
			t.Errorf("extracted %v, %v", resp, err)
		}
	})
}

func TestSchemeOverridesDetection(t *testing.T) {
	onEachStore(t, fmt.Sprintf(oneUpstream, false), func(t *testing.T, c *clinic) {
		id := c.importList("192.0.2.1:1080")[0]
		c.look()
		c.clock.advance(2 * time.Second)
		c.checkAsHost(good, socks4)
		c.importList("http://192.0.2.1:1080")
		c.clock.advance(time.Minute)
		if n, p := c.checkAsHost(good, socks4), c.proxy(id).Proxy; n != 1 || p.Protocol != plainHTTP || p.ProtocolHint {
			t.Errorf("%d checks: %v", n, p)
		}
	})
}

func TestStoredActualProtocolOverridesProtocol(t *testing.T) {
	w := newWorld(t)
	const socks4a = controlplanev1.Proxy_PROTOCOL_SOCKS4A
	id := w.importList("socks4a://192.0.2.1:1080")[0]
	if got := w.proxy(id).Proxy.Protocol; got != socks4a {
		t.Errorf("imported as %v", got)
	}
	w.must(w.store.Update(w.ctx, store.Soft, func(tx store.Tx) error {
		var stored statev1.ProxyState
		if _, err := store.Load(tx, "pool/proxy/"+id, &stored); err != nil {
			return err
		}
		stored.Protocol, stored.ActualProtocol = controlplanev1.Proxy_PROTOCOL_SOCKS5, socks4a
		return store.Save(tx, "pool/proxy/"+id, &stored)
	}))
	if got := w.proxy(id).Proxy.Protocol; got != socks4a {
		t.Errorf("listed as %v", got)
	}
}

func TestCheckersWithoutProtocolDetection(t *testing.T) {
	onEachStore(t, fmt.Sprintf(oneUpstream, false), func(t *testing.T, c *clinic) {
		c.checker("plain", basic)
		c.checkAsHost(good, 0) // announces the host's checker
		c.importList("192.0.2.1:80\n192.0.2.2:80\nhttp://192.0.2.3:80\nsocks4://192.0.2.4:1080")
		c.look()
		c.clock.advance(2 * time.Second)
		c.round("plain", func(task healthcheck.Task) controlplanev1.HealthObservation_Result {
			if task.Proxy.Protocol != plainHTTP {
				t.Errorf("it was sent %v", task.Proxy)
			}
			if task.Proxy.Host == "192.0.2.1" {
				return good
			}
			return bad
		})
		// The failure counts only for the proxy with a scheme.
		c.wantStates("after the checker without detection", map[controlplanev1.ProxyStatus_State]int{ownership.Available: 1, ownership.Suspect: 1, ownership.New: 2})
		if n := c.checkAsHost(good, socks4); n != 2 {
			t.Errorf("the host took over %d checks, want 2", n)
		}
		c.wantStates("after the host", map[controlplanev1.ProxyStatus_State]int{ownership.Available: 3, ownership.Suspect: 1})
	})
}

func acceptSOCKS4(r *controlplanev1.RegisterWorkerRequest) { r.AcceptSocks4 = true }

// protocols counts the HTTP and SOCKS4 proxies in the snapshot of a new stream.
func (x *worker) protocols() (counts [2]int) {
	x.t.Helper()
	x.watch()
	x.accept(x.next())
	x.report()
	for _, p := range x.held.Proxies {
		counts[slices.Index([]controlplanev1.Proxy_Protocol{plainHTTP, socks4}, p.Protocol)]++
	}
	return counts
}

func mixedList(http, socks int) string {
	var list strings.Builder
	for i := range http + socks {
		fmt.Fprintf(&list, "%s://192.0.2.%d:80\n", map[bool]string{true: "http", false: "socks4"}[i < http], i+1)
	}
	return list.String()
}

func TestSOCKS4IsAssignedOnlyToWorkersThatAcceptIt(t *testing.T) {
	w := newWorld(t)
	w.publish(fmt.Sprintf(oneUpstream, false))
	w.find(ownership.Available, w.importList(mixedList(4, 20))...)
	plain, capable := w.join("a"), w.join("b", acceptSOCKS4)
	for range 3 { // rebalancing must not drain proxies that only return to their owner
		w.allocate()
		if a, b := plain.protocols(), capable.protocols(); a != [2]int{2, 0} || b != [2]int{2, 20} {
			t.Fatalf("without accept_socks4 %v, with it %v", a, b)
		}
	}
	plain.register(acceptSOCKS4)
	capable.register()
	for range 3 {
		if got := capable.protocols(); got[1] != 0 {
			t.Fatalf("the worker that dropped accept_socks4 has %v", got)
		}
		plain.protocols()
		w.allocate()
	}
	if got := plain.protocols(); got[1] != 20 {
		t.Errorf("the worker that added accept_socks4 has %v", got)
	}
}

func TestExtractionDrainsSOCKS4BesideWorkersWithoutIt(t *testing.T) {
	w := newWorld(t)
	w.publish(fmt.Sprintf(oneUpstream, false))
	w.find(ownership.Available, w.importList(mixedList(4, 4))...)
	plain, capable := w.join("a"), w.join("b", acceptSOCKS4)
	w.allocate()
	request := &controlplanev1.ExtractRequest{IdempotencyKey: "k", Upstream: "dc", Count: 1, Protocol: socks4}
	if _, err := w.p.Extract(w.ctx, operator, request); err == nil {
		t.Fatal("an assigned proxy was extracted")
	}
	w.allocate()
	if a, b := plain.protocols(), capable.protocols(); a != [2]int{2, 0} || b != [2]int{2, 3} {
		t.Errorf("without accept_socks4 %v, with it %v", a, b)
	}
	w.allocate()
	_, err := w.p.Extract(w.ctx, operator, request)
	w.must(err)
}

func TestSharedSnapshotsOmitUnusableProtocols(t *testing.T) {
	w := newWorld(t)
	w.publish(fmt.Sprintf(oneUpstream, true))
	w.find(ownership.Available, w.importList(mixedList(2, 3))...)
	w.importList("192.0.2.200:80")
	w.find(ownership.Suspect, pool.ProxyID("dc", pool.Listed{Protocol: plainHTTP, Host: "192.0.2.200", Port: 80})) // still undetected
	if a, b := w.join("a").protocols(), w.join("b", acceptSOCKS4).protocols(); a != [2]int{2, 0} || b != [2]int{2, 3} {
		t.Errorf("without accept_socks4 %v, with it %v", a, b)
	}
}
