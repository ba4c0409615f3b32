//go:build faults

package egress

import (
	"fmt"
	"maps"
	"slices"
	"testing"
	"time"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
)

const (
	failureWindow = time.Second     // after a kill, in which a new request may still fail
	recoveryLimit = 5 * time.Second // after a kill, by which each upstream must have served a new request
	hostOutage    = 2 * time.Second // at least
	sessionTTL    = 30 * time.Second
)

// kill records a SIGKILL.
type kill struct {
	process    string
	begin, end time.Time // when the signal was sent, and when the process was gone
	upstream   string    // set for a proxy
	gateway    bool
}

type killTest struct {
	*pool
	traffic *traffic
	kills   []kill
}

// All clients send requests while a proxy of each protocol, each gateway and the host are killed
// and restarted. A request in flight may fail, with a clear status if its gateway can send one.
// Requests that begin a second later succeed, and killing the host fails none.
func TestClientsLiveThroughKills(t *testing.T) {
	systest.Long(t)
	p := startPool(t)
	k := &killTest{pool: p, traffic: p.startTraffic(p.startClients(), upstreams, 150*time.Millisecond)}
	k.awaitAllClients(time.Time{})
	k.killProxies()
	k.killGateways()
	k.killHost()
	k.traffic.stop()

	for _, r := range k.traffic.failures() {
		if problem := k.checkFailure(r); problem != "" {
			t.Errorf("%s: %v", problem, r)
		} else {
			t.Logf("allowed failure: %v", r)
		}
	}
	for _, kill := range k.kills {
		for _, upstream := range upstreams {
			inTime := func(r result) bool { return r.request.upstream == upstream && r.end.Sub(kill.end) <= recoveryLimit }
			if k.traffic.successes(kill.begin, inTime) == 0 {
				t.Errorf("no new request through %s succeeded within %v of killing %s", upstream, recoveryLimit, kill.process)
			}
		}
	}
	p.stop()
}

// awaitAllClients waits until every client has succeeded through every upstream with a request
// that began after since.
func (k *killTest) awaitAllClients(since time.Time) {
	k.t.Helper()
	for _, c := range k.traffic.clients {
		for _, upstream := range upstreams {
			systest.UntilWithin(k.t, systest.Patience, c.name()+" to succeed through "+upstream, func() bool {
				return k.traffic.successes(since, func(r result) bool { return r.client == c.name() && r.request.upstream == upstream }) > 0
			})
		}
	}
}

// kill kills a process, and waits until all clients succeed after it has been down for the given time.
func (k *killTest) kill(process *systest.Process, record kill, down time.Duration) {
	k.t.Helper()
	record.process, record.begin = process.Name, time.Now()
	process.Kill()
	record.end = time.Now()
	k.kills = append(k.kills, record)
	k.awaitAllClients(record.end.Add(down))
}

// killProxies kills a busy proxy of each upstream. The checks must detect its failure and recovery.
func (k *killTest) killProxies() {
	for _, upstream := range upstreams {
		proxy := k.proxiesOf(upstream)[0]
		systest.UntilWithin(k.t, systest.Patience, "a request through "+proxy.Name, func() bool { return proxy.site.inFlight.Load() > 0 })
		k.kill(proxy.Process, kill{upstream: upstream}, failureWindow)
		systest.UntilWithin(k.t, reactionLimit, proxy.Name+" to become unavailable", func() bool { return k.statuses()[proxy.address].GetState() != available })
		systest.Must(k.t, proxy.Start())
	}
	k.awaitHealthy()
}

// killGateways kills each gateway in turn. It must forward requests again after its restart.
func (k *killTest) killGateways() {
	for _, g := range k.gateways {
		k.kill(g.Process, kill{gateway: true}, failureWindow)
		k.launch(g)
		k.awaitHealthy()
		k.awaitForwarded(k.traffic, g, 1)
	}
}

// killHost kills the host. After its restart, the gateways must reconnect and keep their proxies.
func (k *killTest) killHost() {
	before := k.owners()
	k.kill(k.host.Process, kill{}, hostOutage)
	restarted := time.Now()
	k.host.Serve()
	systest.Within(k.t, reactionLimit, func() error {
		resp, err := k.admin.ListWorkers(k.t.Context(), &controlplanev1.ListWorkersRequest{})
		if err != nil {
			return err
		}
		if n := len(resp.GetWorkers()); n != len(k.gateways) {
			return fmt.Errorf("the host lists %d workers", n)
		}
		for _, w := range resp.GetWorkers() {
			renewed := w.GetSessionExpiresAt().AsTime().Add(-sessionTTL).After(restarted)
			if !w.GetConnected() || !renewed || w.GetFenced() || w.GetAcknowledgedVersion() == 0 {
				return fmt.Errorf("a gateway has not reconnected: %v", w)
			}
		}
		return nil
	})
	if after := k.owners(); !maps.Equal(before, after) {
		k.t.Errorf("the restart changed the proxies' owners from %v to %v", before, after)
	}
	k.awaitAllClients(time.Now())
}

func (k *killTest) owners() map[string]string {
	owners := map[string]string{}
	for address, status := range k.statuses() {
		owners[address] = status.GetOwnerWorkerId()
	}
	return owners
}

// checkFailure returns why a request must not have failed as it did, or "" if a kill explains it.
func (k *killTest) checkFailure(r result) string {
	var proxyKilled, gatewayKilled, inFlight bool
	for _, kill := range k.kills {
		if r.end.After(kill.begin) && r.begin.Before(kill.end.Add(failureWindow)) {
			proxyKilled = proxyKilled || kill.upstream == r.request.upstream
			gatewayKilled = gatewayKilled || kill.gateway
			inFlight = inFlight || r.begin.Before(kill.end)
		}
	}
	tunneled := r.request.scheme == "https"
	showsHeaders := !tunneled || r.client == "Go" || r.client == "curl" // the others hide those of CONNECT
	switch {
	case !proxyKilled && !gatewayKilled:
		return "no process on the request's path was killed"
	case r.truncated && inFlight:
		return "" // the status had been sent before the kill
	case r.status == 0 && !gatewayKilled && !tunneled:
		return "the gateway was running but returned no status"
	case r.status != 0 && !slices.Contains([]int{502, 503, 504}, r.status):
		return "want status 502, 503 or 504"
	case r.status != 0 && showsHeaders && r.proxyStatus == "":
		return "want a Proxy-Status header"
	}
	return ""
}
