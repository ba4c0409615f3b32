//go:build compat

package compat

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/dodona-project/dodona/internal/client/cache"
	"github.com/dodona-project/dodona/internal/testing/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// TestRollingUpgrade upgrades two hosts on Redis and their proxies during a rollout, goes back, and
// upgrades again. No call may fail, leave its boundary or reach a database that is not its primary.
func TestRollingUpgrade(t *testing.T) {
	t.Parallel()
	g := newGuide(t, current, released)
	g.sh(releasedPair)
	c := &cluster{guide: g, pay: newRegional(g.deployment)}
	c.pay.setRegions()
	c.pay.serve(released, "v1")
	c.awaitEndpoints("pay", 2) // the first variant to register becomes stable
	c.pay.serve(released, "v2")
	c.awaitEndpoints("pay", 4)
	c.retry("rollout start pay --stable v1 --canary v2 --steps 20,30,40,50,60,100 --step 1h")
	c.proxies = []*traffic{c.send(proxyOf(released), inside, "inside-cache"), c.send(proxyOf(released), outside, "outside-cache")}
	c.sdk = c.send([]string{released.program("caller")}, inside, "sdk-cache")
	checkPrimaries := c.storePrimaries()
	checkPlaintext := c.storePlaintextRules()
	stopMTLS := c.callOverMTLS(inside, insideDB)
	c.expectStep(20)

	t.Log("one host of each version")
	g.install(current)
	g.sh(`kill $a; wait $a; dona-host --config a/dona.yaml & a=$!
until curl -fs --cacert bundle.pem https://127.0.0.1:7602/readyz; do sleep 1; done`)
	g.cli = released // the other host rejects the changes of a newer CLI
	c.promote("127.0.0.1:7600", 30)
	c.promote("127.0.0.1:7610", 40)

	t.Log("upgrade")
	g.cli = current
	g.follow("Hosts on Redis")
	c.replaceProxies(current)
	c.promote("127.0.0.1:7600", 50)
	checkPrimaries()
	checkPlaintext()
	c.dona("policy set db --primary", firstDB, "--primary-for", outside)
	plaintext := c.plaintextRules()

	t.Log("go back")
	c.replaceProxies(released)
	g.install(released)
	g.follow("Hosts on Redis")
	g.dona("store check")
	c.promote("127.0.0.1:7610", 60)
	c.connectToDB(released, outside, firstDB).Stop(patience)
	c.expectRecords(c.plaintextRules(), plaintext)

	t.Log("upgrade again")
	g.install(current)
	g.follow("Hosts on Redis")
	c.replaceProxies(current)
	c.expectStep(60)
	g.dona("rollout promote pay --all")
	c.awaitPromotion()
	g.dona("store check")

	for _, sender := range append(c.proxies, c.sdk) {
		sender.stop()
	}
	stopMTLS()
	c.expectNoCrossing()
}

// cluster is the guide's two hosts, with traffic to the service pay.
type cluster struct {
	*guide
	pay     *regional
	proxies []*traffic
	sdk     *traffic
}

// traffic calls pay through one caller at a time, as a load balancer in front of it would.
type traffic struct {
	stop func()

	mu     sync.Mutex // held during a call
	caller *caller
}

// send starts a caller, and calls through it until stop. A failed call fails the test.
func (c *cluster) send(command []string, region, cache string) *traffic {
	s := &traffic{caller: c.pay.startCaller(command, region, cache)}
	s.stop = keepCalling(c.t, func() error {
		s.mu.Lock()
		defer s.mu.Unlock()
		return s.caller.call()
	})
	return s
}

// replaceProxies starts each proxy's successor on its cache, moves the traffic, and stops it.
func (c *cluster) replaceProxies(v version) {
	for _, s := range c.proxies {
		old := s.caller
		next := c.pay.startCaller(proxyOf(v), old.region, old.cache)
		s.mu.Lock()
		s.caller = next
		s.mu.Unlock()
		old.Stop(patience)
	}
}

func (c *cluster) promote(host string, percent uint32) {
	c.t.Helper()
	c.dona("rollout promote pay --host", c.local(host))
	c.expectStep(percent)
}

// expectStep waits until every caller has the step, and both variants have received calls from the boundary.
func (c *cluster) expectStep(percent uint32) {
	c.t.Helper()
	c.awaitCallers(func(r *donav1.RolloutStatus) bool { return r.GetStepPercent() == percent && r.GetEndedUnix() == 0 })
	before := c.pay.counts()
	systest.UntilWithin(c.t, patience, "calls to both variants", func() bool {
		return slices.Equal(c.pay.reachedSince(before, inside), []string{"v1-" + inside, "v2-" + inside})
	})
}

func (c *cluster) awaitPromotion() {
	c.t.Helper()
	c.awaitCallers(func(r *donav1.RolloutStatus) bool { return r.GetState() == donav1.RolloutStatus_STATE_PROMOTED })
	c.pay.expectRound(c.proxies[0].caller, "v2-"+inside)
}

// awaitCallers waits for a state of the rollout, which both proxies and the SDK must have applied.
// Their caches show that. The hosts' counts omit a caller that watches one host and reports to the other.
func (c *cluster) awaitCallers(reached func(*donav1.RolloutStatus) bool) {
	c.t.Helper()
	systest.Within(c.t, patience, func() error {
		var newest uint64
		for host := range strings.SplitSeq(c.address, ",") {
			status := query(c.deployment, &donav1.StatusReply{}, "status pay --host "+host)
			if !reached(status.GetRollout()) {
				return fmt.Errorf("the rollout at %s is %v", host, status.GetRollout())
			}
			newest = max(newest, status.GetConfig().GetVersion())
		}
		for _, sender := range append(c.proxies, c.sdk) {
			dir := cache.Dir{Path: c.Path(sender.caller.cache), Region: sender.caller.region}
			kept, err := dir.Load("pay")
			if err != nil {
				return err
			}
			if version := kept.Snapshot.Version(); version < newest {
				return fmt.Errorf("%s has version %d, want %d", sender.caller.cache, version, newest)
			}
		}
		return nil
	})
}

// expectNoCrossing checks the servers' own counts, and then the audit log.
func (c *cluster) expectNoCrossing() {
	t := c.t
	counts := c.pay.counts()
	t.Logf("calls by region and endpoint: %v", counts)
	for h := range counts {
		if h.from == inside && !strings.HasSuffix(h.endpoint, inside) {
			t.Errorf("%d calls left the boundary for %s", counts[h], h.endpoint)
		}
	}
	if counts[hop{outside, "v1-" + outside}] == 0 {
		t.Error("the endpoints outside the boundary have served nobody, so their counts prove nothing")
	}
	c.dona("attest fetch --all --out chains")
	page := c.verifyBoundary("chains", "a/data/attestation.pem")
	if page.Totals.Recorded == 0 || page.MayHaveLeft {
		t.Errorf("want calls, and none that may have left unseen, got %+v", page)
	}
}
