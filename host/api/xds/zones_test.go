package xds

import (
	"fmt"
	"testing"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestZonePlanIsTheFirstPriority(t *testing.T) {
	c := translate(parse(t, &donav1.ConfigSnapshot{}, `service: "web"
		endpoints {id: "1" address: "127.0.0.1:80" variant: "v1" zone: "a" lb_weight: 100}
		endpoints {id: "2" address: "127.0.0.2:80" variant: "v1" zone: "b" lb_weight: 100}
		endpoints {id: "3" address: "127.0.0.3:80" variant: "v2" zone: "b" lb_weight: 100}
		weights {variant: "v2" weight: 10} weights {variant: "v1" weight: 90}
		plan {algorithm: ALGORITHM_LEAST_CONNECTIONS
			zone_plans {zone: "a" group_weights {key: "a" value: 1}}
			zone_plans {zone: "c" group_weights {key: "a" value: 1} group_weights {key: "b" value: 4}}}`))
	for _, tc := range []struct{ zone, variant, want string }{ // priority, IP and locality weight
		{"", "v1", "[0 127.0.0.1 2000 0 127.0.0.2 2000 1 127.0.0.3 1000]"},
		{"a", "v1", "[0 127.0.0.1 1000 1 127.0.0.2 1000 2 127.0.0.3 1000]"},
		{"a", "v2", "[0 127.0.0.3 1000 1 127.0.0.1 1000 2 127.0.0.2 1000]"},
		{"c", "v1", "[0 127.0.0.1 250 0 127.0.0.2 1000 1 127.0.0.3 1000]"},
	} {
		var got []any
		for _, l := range c.assignment("web/"+tc.variant, tc.variant, tc.zone, false).Endpoints {
			for _, e := range l.LbEndpoints {
				got = append(got, l.Priority, ipOf(e), l.LoadBalancingWeight.Value)
			}
		}
		if fmt.Sprint(got) != tc.want {
			t.Errorf("%+v: got %v", tc, got)
		}
	}
}

func TestRegionPlanIgnoresZones(t *testing.T) {
	c := translate(parse(t, &donav1.ConfigSnapshot{}, `service: "web"
		endpoints {id: "1" address: "127.0.0.1:80" variant: "v1" region: "west" zone: "a" lb_weight: 100}
		endpoints {id: "2" address: "127.0.0.2:80" variant: "v1" region: "central" zone: "a" lb_weight: 100}
		plan {algorithm: ALGORITHM_LEAST_CONNECTIONS region_plans {zone: "central" group_weights {key: "central" value: 1}}}`))
	var got []any
	for _, l := range c.assignment("web/v1", "v1", "central", false).Endpoints {
		for _, e := range l.LbEndpoints {
			got = append(got, l.Priority, ipOf(e))
		}
	}
	if !c.byRegion || fmt.Sprint(got) != "[0 127.0.0.2 1 127.0.0.1]" {
		t.Errorf("got the priorities %v", got)
	}
}
