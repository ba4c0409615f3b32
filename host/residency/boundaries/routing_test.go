package boundaries_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

const denied = "residency: no endpoint in eu-central, eu-west (service pay); the caller is inside boundary eu"

func TestOpenWatchesFollowTheBoundary(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		eu, us := c.watch("eu-west", "", nil), c.watch("us-east", "", nil)
		c.equal(eu.reaches(), "central east west")

		c.threeRegions()
		c.equal(eu.reaches(), "central west")
		c.equal(us.reaches(), "central east west")
		if listed := eu.config().Endpoints; len(listed) != 2 {
			c.t.Errorf("a client that ignores the policy has %v", listed)
		}

		c.register("west-2", "v1", "eu-west", "10.1.0.2:80")
		c.register("east-2", "v1", "us-east", "10.3.0.2:80")
		c.equal(eu.reaches(), "central west west-2")
		c.equal(eu.config().Boundaries.GetCaller(), "eu")

		c.setRegion("eu-west", "uk")
		c.equal(eu.reaches(), "west west-2")
		c.setRegion("eu-west", "")
		c.equal(eu.reaches(), "central east east-2 west west-2")
	})
}

func TestServiceThatIsCreatedLater(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeRegions()
		eu := c.watch("eu-west", "", nil)
		eu.config()
		c.register("east", "v1", "us-east", "10.3.0.1:80")
		c.equal(eu.reaches(), denied)
	})
}

func TestBoundaryKeepsItsOnlySilentEndpoint(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.threeRegions()
		monitor := service.NewLastResortMonitor(c.plane, func(string, string, time.Time) bool { return false })
		go func() { _ = monitor.Run(c.t.Context()) }()
		eu := c.watch("eu-west", "", nil)
		c.end("central", session.Goodbye)
		c.end("west", session.Expired)
		time.Sleep(10 * time.Minute)
		c.equal(eu.reaches(), "west")

		c.register("central", "v1", "eu-central", "10.2.0.1:80")
		time.Sleep(5 * time.Second)
		if silent := c.build().Config.GetLastResort().GetEndpoints(); len(silent) != 0 {
			c.t.Errorf("still silent: %v", silent)
		}
	})
}

func TestLastResortStaysInside(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.threeRegions()
		eu := c.watch("eu-west", "", nil)
		c.end("central", session.Goodbye)
		c.end("west", session.Expired)
		c.equal(eu.reaches(), "west")

		c.register("west", "v1", "eu-west", "10.1.0.1:80")
		c.end("west", session.Goodbye)
		c.end("east", session.Expired)
		c.equal(eu.reaches(), denied)
		c.equal(c.watch("us-east", "", nil).reaches(), "east")
	})
}

func TestPolicyAndBoundaryBothApply(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.threeRegions()
		eu := c.watch("eu-west", "", nil)
		c.equal(eu.config().Residency.RuleId, "boundary:eu")
		c.setPolicy(&donav1.SetServicePolicyRequest{Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"us-east", "eu-central"}, RuleId: "pci"}})
		c.equal(eu.reaches(), "central")
		c.equal(eu.config().Residency.RuleId, "pci")

		c.end("west", session.Expired) // a last resort inside the boundary, which the policy forbids
		c.setPolicy(&donav1.SetServicePolicyRequest{Residency: &donav1.ResidencyPolicy{AllowedRegions: []string{"us-east"}}})
		c.equal(eu.reaches(), denied)

		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)})
		c.equal(eu.reaches(), "east")
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(false)})
		c.equal(eu.reaches(), denied)
		c.equal(fmt.Sprint(c.entries(audit.HostChain, residency.KindException)), "[map[granted:true service:pay] map[granted:false service:pay]]")
	})
}

func TestDeletedServiceLosesItsException(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)})
		c.update(func(tx store.Tx) error {
			if c.plane.CheckDelete(tx, "pay", false) == nil {
				c.t.Error("a deployer may delete the service")
			}
			return c.plane.Delete(tx, "pay")
		})
		c.view(func(tx store.ReadTx) error {
			services, err := regions.Exceptions(tx)
			c.equal(strings.Join(services, " "), "")
			return err
		})
		c.equal(fmt.Sprint(c.entries(audit.HostChain, residency.KindException)), "[map[granted:true service:pay] map[granted:false service:pay]]")
	})
}

func TestBoundaryFailsOverByItself(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.threeRegions()
		c.register("east-v2", "v2", "us-east", "10.3.0.2:80")
		c.update(func(tx store.Tx) error {
			return c.plane.PutWeights(tx, "pay", []*donav1.VariantWeight{{Variant: "v2", Weight: 100}, {Variant: "v1", Standby: true}}, "")
		})
		c.equal(c.watch("us-east", "", nil).reaches(), "east-v2")
		eu := c.watch("eu-west", "", nil)
		c.equal(eu.reaches(), "central west")
		if w := eu.config().Weights; w[1].Weight != 100 {
			c.t.Errorf("a client that does not know standby has %v", w)
		}
		c.equal(strings.Join(c.build().Warnings(nil), "\n"), "inside boundary eu, traffic has failed over to v1 because no variant with weight has an eligible endpoint")
	})
}

func TestRestartInAnotherBoundary(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.threeRegions()
		us := c.watch("us-east", "", nil)
		version := us.config().Version
		if again := c.watch("us-east", "", us.held); again.config().Version != version {
			c.t.Error("a restart in the same region made a new version")
		}
		c.equal(c.watch("eu-west", "", us.held).reaches(), "central west")
	})
}

func TestNetworksCheckEndpoints(t *testing.T) {
	inCluster(t, func(c *cluster) {
		legal := func(want int) {
			c.t.Helper()
			c.view(func(tx store.ReadTx) error {
				n, err := c.plane.LegalEndpoints(tx, "pay", "v1")
				c.equal(fmt.Sprint(n), fmt.Sprint(want))
				return err
			})
		}
		c.register("before", "v1", "eu-west", "10.3.0.1:80")
		c.register("silent", "v1", "eu-west", "10.3.0.2:80")
		c.end("silent", session.Expired)
		c.threeRegions()
		c.register("after", "v1", "eu-west", "10.3.0.3:80")
		c.register("typo", "v1", "eu-wst", "10.1.0.4:80")
		eu, us := c.watch("eu-west", "", nil), c.watch("us-east", "", nil)
		c.equal(eu.reaches(), denied)
		c.equal(us.reaches(), "unavailable: service pay: no endpoint is accepting requests")
		legal(0)
		const reason = "endpoint after gets no traffic: it declares region eu-west, but its address 10.3.0.3:80 is in the networks of us-east"
		c.view(func(tx store.ReadTx) error {
			alarms, err := c.plane.Misplaced(tx, 10)
			if len(alarms) != 3 || !strings.HasPrefix(alarms[0].Text, "service pay: "+reason) {
				c.t.Errorf("alarms: %v", alarms)
			}
			return err
		})

		c.register("named", "v1", "eu-west", "pay.example.org:80")
		c.register("nowhere", "v1", "", "10.1.0.5:80")
		c.register("undefined", "v1", "ap-south", "10.4.0.1:80")
		c.equal(eu.reaches(), "named")
		c.equal(us.reaches(), "named nowhere undefined")
		warnings := c.build().Warnings(nil)
		for _, want := range []string{reason, "endpoint nowhere declares no region", "endpoint undefined declares region ap-south, which is not defined"} {
			if !slices.ContainsFunc(warnings, func(w string) bool { return strings.HasPrefix(w, want) }) {
				c.t.Errorf("no %q in %q", want, warnings)
			}
		}

		c.setRegion("eu-west", "eu", "10.1.0.0/16", "10.3.0.0/16") // the networks overlap
		c.equal(eu.reaches(), "after before named")
		legal(5)
	})
}

func TestNothingChangesWithoutRegions(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.report("a", call("east", c.version(), 3))
		c.equal(c.flows(), "")
		c.equal(fmt.Sprint(c.entries("pay", "endpoint.register")[0]), "map[endpoint_id:west region:eu-west variant:v1]")
		if config := c.watch("eu-west", "10.1.0.9", nil).config(); config.Residency != nil || config.Boundaries != nil {
			c.t.Errorf("snapshot: %v", config)
		}

		c.threeRegions()
		c.register("new", "v1", "eu-west", "10.1.0.2:80")
		c.equal(fmt.Sprint(c.entries("pay", "endpoint.register")[3]), "map[address:10.1.0.2:80 endpoint_id:new region:eu-west region_source:network variant:v1]")
	})
}

func TestCorruptRegionsOpenNoBoundary(t *testing.T) {
	for _, damage := range []string{"", "\xff\xff"} {
		inCluster(t, func(c *cluster) {
			c.threeInstances()
			c.threeRegions()
			eu := c.watch("eu-west", "", nil)
			eu.config()
			c.update(func(tx store.Tx) error { return tx.Put(regions.Key, []byte(damage)) })
			c.register("east-2", "v1", "us-east", "10.3.0.2:80")
			c.equal(eu.reaches(), "central west")
			if _, err := c.editor.Set(c.t.Context(), "admin", &donav1.SetRegionRequest{Name: "us-east"}); err == nil {
				c.t.Error("the regions were replaced without force")
			}
			c.equal(c.watch("eu-west", "", nil).reaches(), "central west")
			c.expectUnplaced(c.watch("eu-wst", "", nil))
			if _, err := c.editor.Set(c.t.Context(), "admin", &donav1.SetRegionRequest{Name: "us-east", Force: true}); err == nil {
				c.t.Error("the regions were replaced by ones without a boundary")
			}
			c.setRegion("eu-west", "eu")
			c.equal(eu.reaches(), "west")
			c.expectUnplaced(c.watch("eu-central", "", nil))
		})
	}
}
