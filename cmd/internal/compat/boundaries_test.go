//go:build compat

package compat

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/internal/residency"
	"github.com/dodona-project/dodona/internal/systest"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestReleasedSDKObeysBoundaries(t *testing.T) {
	eachRelease(t, func(t *testing.T, released version) {
		r := testBoundaries(t, released, sdkOf(released))
		r.expectVerified(released, "pay", residency.KindFlow)
		r.expectVerified(released, "mail", residency.KindFlow, string(residency.Crossing))
		r.dona("policy set ads --cross-boundary")
		r.dona("region delete us --force")
		r.expectVerified(released, "@host", residency.KindRegionSet, residency.KindRegionDelete, residency.KindException)
	})
}

func TestReleasedProxyObeysBoundaries(t *testing.T) {
	hasProxy := func(v version) bool { return v.name != "0.1.0" }
	eachReleaseIf(t, hasProxy, func(t *testing.T, released version) {
		// A proxy caches its ingress rules by region, so only one without them can use another region's routes.
		testBoundaries(t, released, proxyOf(released), "--service", "mail")
	})
}

// testBoundaries runs a released caller in each region against the current host. It adds
// restartFlags when it moves one to another region.
func testBoundaries(t *testing.T, released version, command []string, restartFlags ...string) *regional {
	r := newRegional(t, current, "embedded")
	r.configureHost("session.heartbeat: 2s")
	r.startHost(current)
	r.enroll("--service edge", "edge")
	pay := r.addService("pay", "v1-eu", "v1-us")
	ads := r.addService("ads", "v1-us")
	r.addService("mail", "v1-us")
	r.addService("cart", "v1-eu", "v2-us")
	r.retry("rollout start cart --stable v1 --canary v2 --steps 100 --step 1h")
	eu := r.startCaller(command, "eu", "eu-cache", r.address)
	us := r.startCaller(command, "us", "us-cache", r.address)
	for _, c := range []*caller{eu, us} {
		c.await("pay", "v1-eu", "v1-us")
		c.await("ads", "v1-us")
		c.await("mail", "v1-us")
		c.await("cart", "v2-us")
	}
	early := r.counts()

	t.Log("open watches")
	r.setRegions()
	for _, service := range r.services {
		r.awaitWatchers(service, 2)
	}
	eu.expect("pay", "v1-eu")
	us.expect("pay", "v1-eu", "v1-us")

	t.Log("no endpoint inside")
	eu.expect("ads")
	us.expect("ads", "v1-us")

	t.Log("a canary at 100%, with only the old version inside")
	eu.expect("cart", "v1-eu")
	us.expect("cart", "v2-us")
	if rollout := r.statusOf("cart").GetRollout(); rollout.GetStepPercent() != 100 || rollout.GetEndedUnix() != 0 {
		t.Fatalf("want a rollout at 100%%, got %v", rollout)
	}

	lastResort := func(cause donav1.LastResortEndpoint_Cause, used bool) {
		t.Log("the last resort:", cause)
		r.awaitLastResort("pay", cause)
		r.awaitLastResort("ads", cause)
		us.expect("pay", "v1-us")
		eu.expect("ads")
		if used {
			eu.expect("pay", "v1-eu")
			us.expect("ads", "v1-us")
		} else {
			eu.expect("pay")
		}
	}
	pay["v1-eu"].unhealthy.Store(true)
	ads["v1-us"].unhealthy.Store(true)
	lastResort(donav1.LastResortEndpoint_CAUSE_UNHEALTHY, true)
	pay["v1-eu"].Kill()
	ads["v1-us"].Kill()
	lastResort(donav1.LastResortEndpoint_CAUSE_SILENT, !before030(released))
	r.awaitFlows(early)

	t.Log("a restart from the disk cache in another boundary")
	fullWeight := service.LBWeight(service.Load{Age: time.Hour})
	systest.Within(t, patience, func() error { // each step of the slow start is a new version
		weight := r.statusOf("mail").GetConfig().GetEndpoints()[0].GetLbWeight()
		if service.Published(weight, fullWeight) != weight {
			return fmt.Errorf("the weight of mail is still rising from %d", weight)
		}
		return nil
	})
	r.awaitWatchers("mail", 2)
	cached := r.statusOf("mail").GetConfig().GetVersion()
	us.Stop(patience)
	link := r.Relay(r.address)
	link.Impair(systest.Impairment{Drop: true}, systest.Impairment{Drop: true})
	moved := r.startCaller(slices.Concat(command, restartFlags), "eu", "us-cache", link.Address)
	moved.await("mail", "v1-us") // without a host, it has only the routes of us
	if version := r.statusOf("mail").GetConfig().GetVersion(); version != cached {
		t.Fatalf("the cache has version %d, but the host has moved on to %d", cached, version)
	}
	link.Impair(systest.Impairment{}, systest.Impairment{})
	systest.Until(t, "a new version", func() bool { return r.statusOf("mail").GetConfig().GetVersion() > cached })
	r.awaitWatchers("mail", 2)
	moved.expect("mail")
	r.awaitFlows(early)
	return r
}

// awaitLastResort waits until both callers know that one endpoint is a last resort, and why.
func (r *regional) awaitLastResort(service string, cause donav1.LastResortEndpoint_Cause) {
	r.t.Helper()
	systest.Within(r.t, patience, func() error {
		endpoints := r.statusOf(service).GetConfig().GetLastResort().GetEndpoints()
		if len(endpoints) != 1 || endpoints[0].GetCause() != cause {
			return fmt.Errorf("the last resort of %s is %v, want one with %v", service, endpoints, cause)
		}
		return nil
	})
	r.awaitWatchers(service, 2)
}

// flowKey is what the servers know of a flow, and its result.
type flowKey struct {
	service, from, to string
	result            residency.Result
}

// flowOf returns the flow of a call. outside is the result of one that leaves the boundary.
func flowOf(h hop, outside residency.Result) flowKey {
	_, to, _ := strings.Cut(h.endpoint, "-")
	key := flowKey{h.service, h.from, to, outside}
	switch {
	case h.from == "us":
		key.result = residency.Unbounded
	case to == "eu":
		key.result = residency.Inside
	}
	return key
}

// awaitFlows waits until the audit log has the servers' counts. The early calls, which were made
// before the regions existed, are in it only if they were reported afterwards.
func (r *regional) awaitFlows(early map[hop]int) {
	r.t.Helper()
	required, optional := map[flowKey]int{}, map[flowKey]int{}
	for h, n := range r.counts() {
		required[flowOf(h, residency.Crossing)] += n - early[h]
		optional[flowOf(h, residency.Transition)] += early[h]
	}
	systest.Within(r.t, patience, func() error {
		logged := map[flowKey]int{}
		for _, service := range r.services {
			for _, f := range r.flows(service) {
				if f.Caller != "edge" || f.Failed != 0 {
					r.t.Fatalf("%s has the flow %+v", service, f)
				}
				logged[flowKey{service, f.CallerRegion, f.EndpointRegion, f.Result}] += int(f.Count)
			}
		}
		for key, n := range logged {
			// Between the two region commands, us is not defined.
			if key.result == residency.Unplaced && key.from == "us" {
				key.result = residency.Unbounded
			}
			if limit := required[key] + optional[key]; n > limit {
				r.t.Fatalf("the audit log has %d calls for %v, and the servers %d; all flows: %v", n, key, limit, logged)
			}
		}
		for key, n := range required {
			if logged[key] < n {
				return fmt.Errorf("the audit log has %d calls for %v, and the servers %d; all flows: %v", logged[key], key, n, logged)
			}
		}
		return nil
	})
}

// expectVerified checks that a release's verifier and openssl accept a chain that contains these words.
func (r *regional) expectVerified(released version, chain string, words ...string) {
	t := r.t
	t.Helper()
	dir, page := r.fetchReport(chain)
	for _, word := range words {
		if !strings.Contains(page, word) {
			t.Fatalf("the chain %s has no %s:\n%s", chain, word, page)
		}
	}
	_, err := r.Run(released.program("dona"), "attest", "verify", dir, "--key", "host/data/attestation.pem", "--memory", "heads.json")
	must(t, err)

	systest.Tool(t, "openssl")
	manual, err := os.ReadFile("../../../docs/operations/audit.md")
	must(t, err)
	recipe := (&guide{deployment: r.deployment, pages: []string{string(manual)}}).section("Verify with openssl")
	script := `cd "$1"; cp ../host/data/attestation.pem public.pem` + "\n"
	for _, block := range shellBlock.FindAllStringSubmatch(recipe, -1) {
		script += block[1]
	}
	out, err := r.Run("sh", "-euc", script, "sh", dir)
	must(t, err)
	if !strings.Contains(string(out), "Signature Verified") {
		t.Fatalf("the recipe printed %q", out)
	}
}
