//go:build compat

package compat

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/store/redis/redistest"
	"github.com/dodona-project/dodona/internal/systest"
	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const extract = "pool extract --upstream spare --key order-1"

func TestUpgradeEmbeddedStore(t *testing.T) { eachRelease(t, testUpgradeEmbeddedStore) }

func testUpgradeEmbeddedStore(t *testing.T, released version) {
	d := newDeployment(t, released, "embedded").withPlugins()
	upgrade(d, released, d.stopHost)
	downgrade(d, released)
}

func TestUpgradeRedisStore(t *testing.T) { eachRelease(t, testUpgradeRedisStore) }

func testUpgradeRedisStore(t *testing.T, released version) {
	d := newDeployment(t, released, "redis://"+redistest.Start(t, redistest.Safe...).Addr).withPlugins()
	upgrade(d, released, d.stopHost)
	downgrade(d, released)
}

func TestRestoreReleasedBackup(t *testing.T) { eachRelease(t, testRestoreReleasedBackup) }

func testRestoreReleasedBackup(t *testing.T, released version) {
	d := newDeployment(t, released, "embedded").withPlugins()
	upgrade(d, released, func() {
		d.dona("store backup backup.db")
		d.stopHost()
		d.restoreBackup(released)
	})
}

// restoreBackup replaces the data directory with the contents of backup.db, using the current CLI.
func (d *deployment) restoreBackup(released version) {
	must(d.t, os.Rename(d.Path("host/data"), d.Path("lost")))
	d.cli = current
	d.dona("store check --file backup.db")
	d.dona("store restore backup.db --data-dir host/data")
	d.restored = true
	omitted := []string{"ca", "attestation.key", "attestation.pem"} // not part of a backup
	if released.name == "0.3.0" {
		omitted = append(omitted, "cluster-plugins")
	}
	for _, name := range omitted {
		must(d.t, os.Rename(d.Path("lost/"+name), d.Path("host/data/"+name)))
	}
}

// fill starts a released host and stores every kind of record that it has. The checks are for
// the records that not every release has.
func (d *deployment) fill(released version) (checks []func()) {
	switch released.name {
	case "0.1.0":
		d.startHost(released)
	case "0.2.0":
		checks = append(checks, d.startWithNewerRecords(released))
	default:
		d.trustSigningKey()
		checks = append(checks, d.startWithNewerRecords(released), d.storeFlagHistory(), d.storeClusterPlugin(),
			d.storeAutomaticServices(released), d.storeStickyCookies(released))
	}
	if since040(released) {
		checks = append(checks, d.storeComparisons(released))
	}
	if since050(released) {
		checks = append(checks, d.storeRememberedPages(released))
	}
	if since060(released) {
		checks = append(checks, d.storePictures(released), d.storeBake(released))
	}
	if since080(released) {
		checks = append(checks, d.storeCheckAfterPromotion(released))
	}
	if since070(released) { // stored last and checked first, because its test expires
		checks = slices.Insert(checks, 0, d.storeSuspicions(released))
	}
	d.configureService()
	d.dona("ingress set checkout shop.test/api --region eu")
	d.dona("share set checkout --consumer checkout,edge")
	d.dona("artifact register checkout --version 1.4.2 --digest sha256:" + strings.Repeat("ab", 32))
	d.dona("release create checkout --artifact 1.4.2 --variant v2 --set POOL=8")
	d.configurePool()
	d.dona(extract)
	return checks
}

// upgrade fills a released host, calls stop in the middle of a rollout, and starts
// the current host on the same data. The released SDK and gateway keep running.
func upgrade(d *deployment, released version, stop func()) {
	t := d.t
	checks := d.fill(released)
	bootstrap := query(d, &donav1.CreateTokenReply{}, "svid token create --service late")
	gateway := d.startGateway(released)
	d.checkGateway(gateway)
	a := d.startApp(released, "cache", stable, canary, excluded)
	d.dona(startRollout + "--steps 10,25,50,100 --step 1h --analysis-file analysis.json")
	a.awaitSplit(10)
	d.dona("rollout promote checkout")
	a.awaitPlugins()
	routed := a.awaitSplit(25)
	before := d.records()
	reports := d.attest("before")

	stop()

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

// downgrade starts the released host on the store that the current host has used.
func downgrade(d *deployment, released version) {
	before := d.records()
	d.stopHost()
	d.startHost(released)
	d.dona("store check")
	d.awaitUnredactedPolicy()
	d.expectRecords(d.records(), before)
	d.attest("downgraded")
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
func TestReleasedSDKCache(t *testing.T) { eachRelease(t, testReleasedSDKCache) }

func testReleasedSDKCache(t *testing.T, released version) {
	d := newDeployment(t, released, "embedded").withPlugins()
	d.startHost(released)
	d.configureService()
	writer := d.startApp(released, "cache", stable, canary, excluded)
	d.dona(startRollout + "--steps 25,100 --step 1h")
	want := writer.awaitSplit(25)
	if released.name != "0.1.0" { // also cache a segment and an extended flag
		d.dona("segment set checkout half --match", "50%")
		d.dona("flag set checkout beta --match", "segment(half) -> v2")
		want = writer.awaitSplit(62.5)
	}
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
