package worker_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"

	controlplanev1 "github.com/dodona-project/dodona/proto/controlplane/v1"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	"github.com/dodona-project/dodona/sdk/worker"
)

// PickIf applies each plan to the accepted proxies, however few they are.
func TestPickIf(t *testing.T) {
	for name, p := range map[string]*donav1.Plan{
		"round robin":       nil,
		"random":            {Algorithm: donav1.Algorithm_ALGORITHM_RANDOM},
		"least connections": {Algorithm: donav1.Algorithm_ALGORITHM_LEAST_CONNECTIONS},
		"peak ewma":         {Algorithm: donav1.Algorithm_ALGORITHM_PEAK_EWMA},
		"tiered":            {Algorithm: donav1.Algorithm_ALGORITHM_TIERED, GroupTiers: map[string]uint32{"us": 1, "ap": 2}},
		"consistent hash":   {Algorithm: donav1.Algorithm_ALGORITHM_CONSISTENT_HASH, Hash: &donav1.HashPolicy{Source: donav1.HashPolicy_SOURCE_CLIENT_ID}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				r := routing("all", "eu", "us", "ap")
				r.Plan = p
				list := slices.Concat(proxies("eu", 30), proxies("us", 30), proxies("ap", 30))
				for _, x := range list {
					x.Capacity = 1
				}
				accepted := []string{list[40].ProxyId, list[41].ProxyId, list[55].ProxyId, list[70].ProxyId}
				_, w := serving(t, []*controlplanev1.Routing{r}, list)
				found := w.View().Route(&worker.Request{})
				accept := func(id string) bool { return slices.Contains(accepted, id) }
				pick := func(key uint64) string {
					l, err := w.PickIf(found, key, nil, accept)
					if err != nil {
						t.Fatal(err)
					}
					defer l.Release()
					return l.Proxy.ID
				}
				got := map[string]int{}
				for key := range uint64(600) {
					id := pick(key + 1)
					if got[id]++; name == "consistent hash" && pick(key+1) != id {
						t.Fatalf("key %d moved", key+1)
					}
				}
				want := accepted
				if name == "tiered" {
					want = accepted[:3]
				}
				for _, id := range want {
					if len(got) != len(want) || got[id] < 60 {
						t.Fatalf("picked %v", got)
					}
				}
				for range accepted {
					if _, err := w.PickIf(found, 1, nil, accept); err != nil {
						t.Fatal(err)
					}
				}
				if _, err := w.PickIf(found, 1, nil, accept); !errors.Is(err, worker.ErrFull) {
					t.Errorf("with all accepted proxies in use: %v", err)
				}
				if _, err := w.PickIf(found, 1, accepted, accept); !errors.Is(err, worker.ErrNoProxy) {
					t.Errorf("with all accepted proxies tried: %v", err)
				}
			})
		})
	}
}

func TestAllDenied(t *testing.T) {
	for denied, want := range map[int]bool{0: false, 1: false, 2: true} {
		synctest.Test(t, func(t *testing.T) {
			list := proxies("eu", 2)
			list[1].Health = controlplanev1.Health_HEALTH_UNHEALTHY
			for _, p := range list[:denied] {
				p.DeniedRoutings = []string{"all"}
			}
			_, w := serving(t, []*controlplanev1.Routing{routing("all", "eu")}, list)
			if got := w.View().Route(&worker.Request{}).AllDenied; got != want {
				t.Errorf("with %d of 2 denied, AllDenied is %v", denied, got)
			}
		})
	}
}
