package planner_test

import (
	"context"
	"fmt"
	"math"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/host/store/embedded"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func (c *cluster) define(name, boundary string) {
	c.update(func(tx store.Tx) error {
		table, err := regions.Load(tx)
		c.must(err)
		table, err = table.With(name, &donav1.Region{Name: name, Boundary: boundary}, tx.Now())
		c.must(err)
		return table.Save(tx, false)
	})
}

func (c *cluster) register(variant, region string, n int) {
	for i := range n {
		id := fmt.Sprint(variant, "-", region, "-", i)
		c.update(func(tx store.Tx) error {
			return service.New(c.store, c.audit, "test").Registered(tx, &statev1.Lease{Scope: "web", Id: id}, nil,
				&donav1.EndpointHeartbeat{EndpointId: id, Address: id + ":80", Variant: variant, Region: region})
		})
	}
}

func (c *cluster) setPolicy(req *donav1.SetServicePolicyRequest) {
	accept := func(context.Context, string, *structpb.Struct) error { return nil }
	req.Service = "web"
	c.must(service.New(c.store, c.audit, "test").SetPolicy(c.Context(), "test", req, accept, accept))
}

// expectShares checks the region plans, in percent, after a delay.
func (c *cluster) expectShares(after time.Duration, want string) {
	c.Helper()
	time.Sleep(after)
	state := new(statev1.PlanState)
	c.update(func(tx store.Tx) error { _, err := store.Load(tx, c.planKey, state); return err })
	var plans []string
	for _, p := range state.Plan.GetRegionPlans() {
		percent := map[string]float64{}
		for region, share := range p.GroupWeights {
			percent[region] = math.Round(float64(share) / 100)
		}
		plans = append(plans, strings.TrimSuffix(p.Zone+"/"+p.Variant, "/")+strings.TrimPrefix(fmt.Sprint(percent), "map"))
	}
	if got := strings.Join(plans, " "); got != want {
		c.Fatalf("got the shares %q, want %q", got, want)
	}
}

func TestRegionPlans(t *testing.T) {
	const soon, refreshed = 2 * time.Second, 6 * time.Second
	for name, test := range map[string]func(*cluster){
		"follow the regions and the strategy": func(c *cluster) {
			c.register("v1", "west", 1)
			c.register("v1", "us", 1)
			c.expectShares(soon, "")
			c.define("west", "")
			c.expectShares(soon, "west[west:100]")
			c.define("us", "")
			c.expectShares(refreshed, "us[us:100] west[west:100]")
			c.setPolicy(&donav1.SetServicePolicyRequest{Strategy: service.DefaultStrategy})
			c.expectShares(soon, "")
			c.setPolicy(&donav1.SetServicePolicyRequest{Strategy: "default"})
			c.expectShares(soon, "us[us:100] west[west:100]")
		},
		"a small region spills inside its boundary": func(c *cluster) {
			c.define("west", "eu")
			c.define("central", "eu")
			c.define("us", "")
			c.register("v1", "west", 1)
			c.register("v1", "central", 9)
			c.register("v1", "us", 10)
			c.expectShares(soon, "central[central:100] west[central:60 west:40] us[us:100]")
			c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)})
			c.expectShares(refreshed, "central[central:100] us[us:100] west[central:32 us:38 west:30]")
		},
		"the version comes first": func(c *cluster) {
			c.define("west", "")
			c.define("us", "")
			c.register("v1", "west", 1)
			c.register("v1", "us", 1)
			c.register("v2", "us", 1)
			c.expectShares(soon, "us[us:100] west[west:100] west/v2[us:100]")
		},
		"a service without a choice is not refreshed": func(c *cluster) {
			c.define("west", "eu")
			c.define("us", "")
			c.register("v1", "west", 2)
			c.expectShares(soon, "")
			c.compiles.Store(0)
			c.expect(1, 1, 0, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &cluster{T: t, plane: planes["service"], store: embedded.OpenMemory(embedded.Options{}), audit: audit.New("example.org")}
				t.Cleanup(func() { c.must(c.store.Close()) })
				c.start("a", 1)
				test(c)
			})
		})
	}
}
