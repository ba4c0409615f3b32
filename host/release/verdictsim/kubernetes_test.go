package verdictsim

import (
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// joinedUpdate starts a canary as dona-kube does, with four stable pods and two joined proxies.
func joinedUpdate(s *simulation) {
	req := &donav1.SyncVariantsRequest{
		Source: "kube", Service: web, Stable: &donav1.SyncedVariant{Name: stable}, Canary: &donav1.SyncedVariant{Name: canary}, ShareLimit: 2000, JoinedProxies: 2,
	}
	for _, port := range []string{"81", "82", "83"} {
		_, err := s.plane.Sync(s.t.Context(), &donav1.SyncEndpointsRequest{Source: "kube", Service: web, Put: []*donav1.SyncedEndpoint{{Id: port, Address: stable + ":" + port, Variant: stable}}})
		must(s.t, err)
	}
	_, err := s.rollouts.SyncVariants(s.t.Context(), "kube", req, func(tx store.Tx) error { return s.plane.DefaultToAutomatic(tx, web, "kube") })
	must(s.t, err)
	time.Sleep(2 * time.Second)
}

// The Service has 5 requests/s, of which the proxies get a third.
func TestQuietServiceFitsInHelmsTimeout(t *testing.T) {
	quiet := scenario{release: named("identical"), rate: 5.0 / 3, notSticky: true, begin: joinedUpdate}
	quiet.run(t, func(_ *testing.T, s *simulation) {
		s.expect(5*time.Minute, promoted, `no worse than v1 in \d+ requests`)
	})
	quiet.release = named("always 404")
	quiet.run(t, func(_ *testing.T, s *simulation) { s.expect(5*time.Minute, rolledBack, "returned 404") })
}

// With dodona/skip-canary, dona-kube names the new version as the stable one.
func TestRoutesAreWatchedAfterASkippedCanary(t *testing.T) {
	c := scenario{trace: steady, release: team(6, 6, func(*exchange) {}), rate: 1, begin: joinedUpdate}
	c.run(t, func(t *testing.T, s *simulation) {
		skip := &donav1.SyncVariantsRequest{Source: "kube", Service: web, Stable: &donav1.SyncedVariant{Name: canary}}
		_, err := s.rollouts.SyncVariants(t.Context(), "kube", skip, func(store.Tx) error { return nil })
		must(t, err)
		s.expect(time.Second, promoted, "without a canary")
		s.release.respond = onCanary(func(x *exchange) { x.failIf(x.path == "/board") })
		s.sendTraffic(3*time.Minute, always)
		s.expectWarning("GET /board keeps failing on v2")
	})
}
