//go:build compat

package compat

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/internal/testing/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const extract = "pool extract --upstream spare --key order-1"

// TestUpgrade upgrades a host with every kind of record, and goes back, while released clients call
// services over mTLS. The previous release must read what the current one has written.
func TestUpgrade(t *testing.T) {
	t.Parallel()
	for _, store := range []string{"embedded", "redis"} {
		t.Run(store, func(t *testing.T) {
			t.Parallel()
			d, _ := deployOn(t, released, store)
			upgrade(d)
			goBack(d)
		})
	}
}

func goBack(d *deployment) {
	d.dona("policy set db --primary", insideDB, "--primary-for", outside)
	records := func() map[string]proto.Message {
		all := d.records()
		maps.Copy(all, d.regionRecords())
		maps.Copy(all, d.recordsSince010())
		return all
	}
	before := records()
	stopCalls := d.callOverMTLS(outside, insideDB)
	d.stopHost()
	d.startHost(released)
	d.dona("store check")
	d.awaitUnredactedPolicy()
	d.expectRecords(records(), before)
	d.connectToDB(released, outside, insideDB)
	stopCalls()
	d.attest("downgraded")
}

// fill starts a released host and stores every kind of record that it has. The checks are for the
// records that records omits.
func (d *deployment) fill() (checks []func()) {
	d.configureHost("audit.summary_interval: 1h") // so that some call totals are not chained yet
	d.trustSigningKey()
	checkOperatorRecords := d.startWithOperatorRecords()
	finishPictures := d.startPictures()
	checks = []func(){
		checkOperatorRecords, d.storeFlagHistory(), d.storeClusterPlugin(), d.storeAutomaticServices(), d.storeStickyCookies(),
		d.storeComparisons(), d.storeRememberedPages(), d.storeBake(), d.storeCheckAfterPromotion(), finishPictures(), d.storeRegions(),
		d.storePrimaries(), d.storePlaintextRules(), d.storeTestResults(), d.storeVariantRules(),
	}
	checks = slices.Insert(checks, 0, d.storeSuspicions()) // stored last and checked first, because its test expires
	d.configureService()
	d.dona("ingress set checkout shop.test/api --region eu")
	d.dona("share set checkout --consumer checkout,edge")
	d.dona("artifact register checkout --version 1.4.2 --digest sha256:" + strings.Repeat("ab", 32))
	d.dona("release create checkout --artifact 1.4.2 --variant v2 --set POOL=8")
	d.configurePool()
	d.dona(extract)
	return checks
}

// upgrade fills a released host, stops it in the middle of a rollout, and starts the current host on
// the same data. The released clients keep running.
func upgrade(d *deployment) {
	t := d.t
	checks := d.fill()
	bootstrap := query(d, &donav1.CreateTokenReply{}, "svid token create --service late")
	gateway := d.startGateway(released)
	totals := d.storePoolTotals(gateway)
	a := d.startApp(released, "cache", stable, canary, excluded)
	d.dona(startRollout + "--steps 10,25,50,100 --step 1h --analysis-file analysis.json")
	a.awaitSplit(10)
	d.dona("rollout promote checkout")
	a.awaitPlugins()
	routed := a.awaitSplit(25)
	before := d.records()
	reports := d.attest("before")
	stopCalls := d.callOverMTLS(outside, outsideDB)
	d.stopHost()

	d.cli = current
	d.dona("plugin verify")
	for _, report := range reports {
		d.verifyAttestation(report)
	}
	d.startHost(current)
	d.dona("store check")
	d.awaitUnredactedPolicy()

	// The released CLI does not print fields that were added since.
	d.cli = released
	if got := a.awaitSplit(25); !sameRouting(got, routed) {
		t.Error("the upgrade moved units between variants")
	}
	d.expectRecords(d.records(), before)
	d.expectPoolTotals(totals)
	d.checkPoolEnvironment()
	d.connectToDB(released, outside, outsideDB).Stop(patience)
	stopCalls()
	for _, check := range checks {
		check()
	}
	d.dona("svid issue --out late --token", bootstrap.GetToken())
	a.awaitPlugins()
	d.checkGateway(gateway)
	a.finishRollout()
}

// finishRollout checks that the stored rollout advances, and that its error limit still applies.
func (a *app) finishRollout() {
	d := a.d
	d.dona("rollout promote checkout")
	a.awaitSplit(50)
	a.failing = "v2"
	a.awaitRollout(donav1.RolloutStatus_STATE_ROLLED_BACK)
	a.awaitSplit(0)
	d.attest("after")
}

// awaitUnredactedPolicy waits for the strategy plugin to start. Until then, the host
// redacts its configuration.
func (d *deployment) awaitUnredactedPolicy() {
	d.t.Helper()
	systest.Within(d.t, patience, func() error {
		if policy := d.dona("policy get checkout"); strings.Contains(string(policy), "***") {
			return fmt.Errorf("the policy is redacted: %s", policy)
		}
		return nil
	})
}

func (d *deployment) expectRecords(after, before map[string]proto.Message) {
	d.t.Helper()
	for name, got := range after {
		if proto.Size(got) == 0 || !proto.Equal(got, before[name]) {
			d.t.Errorf("%s after the change of version:\n%v\nbefore:\n%v", name, got, before[name])
		}
	}
}

// records returns the stored state that an upgrade must not change.
func (d *deployment) records() map[string]proto.Message {
	d.t.Helper()
	proxies := query(d, &controlplanev1.ListProxiesResponse{}, "pool proxies")
	for i, p := range proxies.GetProxies() {
		proxies.Proxies[i] = &controlplanev1.ProxyStatus{State: p.GetState(), Proxy: &controlplanev1.Proxy{
			ProxyId: p.GetProxy().GetProxyId(), Upstream: p.GetProxy().GetUpstream(), Port: p.GetProxy().GetPort(),
		}}
	}
	records := d.settings()
	records["proxies"] = proxies
	records["extraction"] = query(d, &controlplanev1.ExtractResponse{}, extract)
	return records
}

// settings returns the part of records that does not depend on running proxies.
func (d *deployment) settings() map[string]proto.Message {
	d.t.Helper()
	status := d.status()
	config, rollout := status.GetConfig(), status.GetRollout()
	return map[string]proto.Message{
		"flags":   &donav1.ConfigSnapshot{Flags: config.GetFlags()},
		"weights": &donav1.ConfigSnapshot{Weights: config.GetWeights()},
		"rollout": &donav1.RolloutStatus{
			Id: rollout.GetId(), State: rollout.GetState(), Steps: rollout.GetSteps(),
			StepIndex: rollout.GetStepIndex(), StepPercent: rollout.GetStepPercent(),
			CanaryVariant: rollout.GetCanaryVariant(), StableVariant: rollout.GetStableVariant(),
		},
		"policy":             status.GetPolicy(),
		"sharing":            status.GetShared(),
		"ingress rules":      &donav1.StatusReply{Ingresses: status.GetIngresses()},
		"artifacts":          query(d, &donav1.ListArtifactsReply{}, "artifact list checkout"),
		"releases":           query(d, &donav1.ListReleasesReply{}, "release list checkout"),
		"pool configuration": query(d, &controlplanev1.GetConfigResponse{}, "pool config get"),
	}
}

func sameRouting(a, b decisions) bool {
	return slices.Equal(a.Endpoints, b.Endpoints) && a.Swiss == b.Swiss
}

// TestReleasedSDKCache starts the current SDK without a host, on the snapshot
// that the released SDK saved.
func TestReleasedSDKCache(t *testing.T) {
	t.Parallel()
	d := newDeployment(t, released, "embedded").withPlugins()
	d.startHost(released)
	d.configureService()
	writer := d.startApp(released, "cache", stable, canary, excluded)
	d.dona(startRollout + "--steps 25,100 --step 1h")
	d.dona("segment set checkout half --match", "50%")
	d.dona("flag set checkout beta --match", "segment(half) -> v2")
	want := writer.awaitSplit(62.5)
	d.stopHost()

	// The cache is written in the background.
	systest.Within(t, patience, func() error {
		reader := d.startApp(current, "cache")
		defer reader.Kill()
		if got := reader.route(); !got.FromDisk || !sameRouting(got, want) {
			return errors.New("the cached snapshot does not give the released SDK's decisions")
		}
		return nil
	})
}
