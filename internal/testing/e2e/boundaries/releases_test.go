//go:build linux

package boundaries

import (
	"strings"
	"testing"

	"github.com/dodona-project/dodona/internal/testing/systest"
)

func TestCanaryAndRollback(t *testing.T) {
	s := newBoundedShop(t)

	s.stage("a canary of one instance, outside the boundary")
	s.dona("policy set pay --hold-new-variants")
	s.deploy("pay", "v2", usEast)
	s.dona("rollout start pay --stable v1 --canary v2 --gate threshold --steps 50,100 --step 1s")
	s.awaitServed(usEast, "pay", "v2", usEast)
	s.UntilPrinted("boundary eu", "dona rollout status pay")
	s.awaitServed(euWest, "pay", "v1", euWest)

	s.stage("the canary reaches the boundary")
	s.deploy("pay", "v2", euCentral)
	s.Sh("dona rollout watch pay")
	s.awaitServed(euWest, "pay", "v2", euCentral)
	s.expectNoFailures()

	s.stage("a failing canary, inside the boundary")
	broken := s.newInstance("pay", "v3", euWest)
	broken.failing.Store(true)
	broken.start()
	s.MustPrint(systest.ExitFailed, "ROLLED_BACK", "dona rollout start pay --stable v2 --canary v3 --gate threshold --steps 50,100 --step 10m --watch")
	s.awaitRecovery()
	s.awaitServed(euWest, "pay", "v2", euCentral)
	s.finish()
}

func TestRollbackToAVersionThatLeftTheBoundary(t *testing.T) {
	s := newBoundedShop(t)
	s.dona("policy set pay --hold-new-variants")
	s.deploy("pay", "v2", regions...)
	s.dona("rollout start pay --stable v1 --canary v2 --steps 50,100 --step 1h")
	s.awaitServed(euWest, "pay", "v2", euWest)

	s.stage("stable runs only outside")
	each(s.find("pay", "v1", euWest, euCentral), (*instance).stop)
	s.awaitOrders(euWest)

	s.stage("the rollback waits")
	s.dona("rollout rollback pay")
	s.awaitWatchers()
	s.awaitOrders(euWest, usEast)

	s.stage("stable returns")
	s.deploy("pay", "v1", euWest, euCentral)
	s.UntilPrinted("ROLLED_BACK", "dona rollout status pay")
	s.awaitServed(euWest, "pay", "v1", euWest)
	s.expectNoFailures()
	s.finish()
}

// During a bake, a proxy sends copies and retries of failed requests to the old version.
func TestBake(t *testing.T) {
	s := newBoundedShop(t)
	s.Sh("echo '{service: front, rollout: {auto: true, bake: 24h, steps: [50, 100], step: 1s}}' | dona apply -f -")
	s.deploy("front", "v2", regions...)
	s.Sh("dona rollout watch front --variant v2")
	s.UntilPrinted("v1 is the standby", "dona status front")
	s.awaitOrders(euWest, usEast)
	s.expectNoFailures()

	s.stage("the new version fails, and the fallback runs only outside")
	each(s.find("front", "v1", euWest, euCentral), (*instance).stop)
	each(s.find("front", "v2", euWest, euCentral), func(i *instance) { i.failing.Store(true) })
	s.awaitFailures(euWest, "injected failure")
	s.UntilPrinted("warning", "dona status front")
	s.awaitFailures(euWest, "injected failure")

	s.stage("the fallback returns")
	s.deploy("front", "v1", euCentral)
	s.awaitServed(euWest, "front", "v1", euCentral)
	s.dona("rollout rollback front --to v1")
	s.awaitRecovery()
	s.finish()
}

func TestPreview(t *testing.T) {
	s := newBoundedShop(t)
	s.dona("policy set front --hold-new-variants")
	s.deploy("front", "v2", usEast)
	s.dona("rollout start front --stable v1 --canary v2 --steps 0:approve,100")
	var token string
	systest.Eventually(t, func() error {
		out, err := s.cluster.Dona("rollout preview front --print token --url", "http://"+s.edges[usEast].address)
		token = strings.TrimSpace(string(out))
		return err
	})
	systest.Eventually(t, func() error { return s.edges[usEast].order(0, token) })
	s.awaitWatchers()

	s.stage("the canary runs only outside")
	for n := range 10 {
		if err := s.edges[euWest].order(n, token); err == nil || !strings.HasPrefix(err.Error(), "503") {
			t.Fatalf("a preview inside the boundary must get status 503, got %v", err)
		}
	}

	s.stage("the canary runs inside")
	s.deploy("front", "v2", euCentral)
	s.awaitWatchers()
	from := s.log.length()
	for n := range 10 {
		systest.Must(t, s.edges[euWest].order(n, token))
	}
	previews := s.log.since(from, func(l logLine) bool { return l.preview && l.variant == "v2" })
	if len(previews) != 10 {
		t.Errorf("the canary served %d of 10 previews", len(previews))
	}
	s.expectNoFailures()
	s.finish()
}
