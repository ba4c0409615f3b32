package boundaries_test

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/boundaries"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// expectUnplaced also checks what a client of another release would use.
func (c *cluster) expectUnplaced(w *watcher) {
	c.t.Helper()
	if got := w.reaches(); !strings.Contains(got, "because a boundary exists and the caller declares") {
		c.t.Errorf("an unplaced caller reaches %s", got)
	}
	config := w.config()
	denies := len(config.Residency.GetAllowedRegions()) > 0 && config.Boundaries.GetCaller() != ""
	if len(config.Endpoints) > 0 || config.LastResort != nil || !denies {
		c.t.Errorf("an unplaced caller has %v", config)
	}
}

func TestPlacementOfCallers(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.register("south", "v1", "ap-south", "10.4.0.1:80")
		c.setRegion("eu-west", "eu", "10.1.0.0/16", "10.7.0.0/16", "10.8.0.0/16", "10.19.0.0/16")
		c.setRegion("eu-central", "eu", "10.2.0.0/16", "10.8.0.0/16", "10.19.0.0/16")
		c.setRegion("us-east", "", "10.3.0.0/16", "10.6.0.0/16", "10.19.0.0/16")
		c.setRegion("us-west", "", "10.5.0.0/16", "10.6.0.0/16")
		c.setRegion("ap-south", "ap", "10.4.0.0/16", "10.7.0.0/16")
		const inside, anywhere, unplaced = "central west", "central east south west", ""
		for _, tc := range []struct{ region, address, want string }{
			{"us-east", "192.0.2.1", anywhere},
			{"us-east", "10.5.0.9", anywhere},  // neither is in a boundary
			{"us-east", "10.19.0.9", anywhere}, // a network that it shares with the EU
			{"eu-west", "10.3.0.9", inside},    // behind a load balancer
			{"eu-central", "10.7.0.9", inside},
			{"us-east", "10.1.0.9", inside},
			{"", "10.1.0.9", inside},
			{"", "::ffff:10.1.0.9", inside},
			{"eu-wst", "10.1.0.9", inside},
			{"", "10.8.0.9", inside},  // in two regions of one boundary
			{"", "10.19.0.9", inside}, // and in one outside
			{"", "10.3.0.9", anywhere},
			{"", "10.6.0.9", anywhere}, // in two regions without a boundary
			{"eu-west", "10.4.0.9", unplaced},
			{"us-east", "10.7.0.9", unplaced},
			{"", "10.7.0.9", unplaced},
			{"", "", unplaced},
			{"eu-wst", "192.0.2.1", unplaced},
		} {
			w := c.watch(tc.region, tc.address, nil)
			got := w.reaches()
			if w.config().Boundaries.GetUnplaced() {
				c.expectUnplaced(w)
				got = unplaced
			}
			if got != tc.want {
				c.t.Errorf("a caller in %q at %s reaches %q, want %q", tc.region, tc.address, got, tc.want)
			}
		}
	})
}

func TestUnplacedCallerFollowsTheRules(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.setRegion("us-east", "")
		typo := c.watch("eu-wst", "", nil)
		c.equal(typo.reaches(), "central east west")
		c.threeRegions()
		c.expectUnplaced(typo)

		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)})
		c.equal(typo.reaches(), "central east west")
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(false)})
		c.expectUnplaced(typo)

		us := c.watch("us-east", "", nil)
		us.config()
		c.expectUnplaced(c.watch("eu-wst", "", us.held)) // a restart with the current version on disk

		for _, id := range []string{"central", "east", "west"} {
			c.end(id, session.Expired)
		}
		c.equal(us.reaches(), "central east west")
		c.expectUnplaced(typo)

		c.setRegion("eu-wst", "eu")
		c.equal(typo.reaches(), "central west")
	})
}

func TestChangeListsReleasedCallers(t *testing.T) {
	inCluster(t, func(c *cluster) {
		ctx := c.t.Context()
		c.threeInstances()
		c.threeRegions()
		tracker := c.withCaller()
		tracker.Join(client("copied", "us-east", "10.2.0.9"), "pay", 0)
		tracker.Join(client("typo", "eu-wst", ""), "pay", 0)
		tracker.Join(callerledger.Client{Kind: callerledger.Ingress, Service: "edge", Origin: callerledger.Origin{Region: "eu-west"}}, "", 0)
		time.Sleep(time.Second)
		version := c.version()
		refused := func(req *donav1.SetRegionRequest, want string) {
			c.t.Helper()
			req.Force = true
			c.equal(describe(c.editor.Set(ctx, "admin", req)), "applied: false\n"+want)
		}
		refused(&donav1.SetRegionRequest{Name: "eu-west", Boundary: new("")},
			"1 edge in eu-west move from \"eu\" to \"\"\n1 orders in eu-west move from \"eu\" to \"\"")
		refused(&donav1.SetRegionRequest{Name: "eu-central", Boundary: new("de")}, `1 orders in us-east move from "eu" to "de"`)
		refused(&donav1.SetRegionRequest{Name: "eu-central", ClearNetworks: true}, `1 orders in us-east move from "eu" to ""`)
		refused(&donav1.SetRegionRequest{Name: "eu-wst"}, `1 orders in eu-wst move from "" to ""`)
		deletion := &donav1.DeleteRegionRequest{Name: "eu-central", Force: true}
		const released = `1 orders in us-east move from "eu" to ""`
		c.equal(describe(c.editor.Delete(ctx, "admin", deletion)), "applied: false\n"+released)
		if c.version() != version {
			c.t.Fatal("a change that was not applied made a new version")
		}

		c.equal(describe(c.editor.Set(ctx, "admin", &donav1.SetRegionRequest{Name: "eu-wst", Boundary: new("eu")})), "applied: true")
		deletion.Force, deletion.ReleaseCallers = false, true
		c.equal(describe(c.editor.Delete(ctx, "admin", deletion)), "applied: true\n"+released)
		c.equal(c.entries(audit.HostChain, residency.KindRegionDelete)[0]["forced"], "true")
	})
}

func TestSeveralRegionsChangeTogether(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.withCaller()
		change := func(edits ...boundaries.Edit) string {
			return describe(c.editor.Change(c.t.Context(), "admin", boundaries.Options{}, edits...))
		}
		central := boundaries.Merge(&donav1.SetRegionRequest{Name: "eu-central", Boundary: new("eu")})
		west := boundaries.Merge(&donav1.SetRegionRequest{Name: "eu-west", Boundary: new("eu")})
		c.equal(change(central), "applied: false\n1 orders in eu-west () lose pay")
		c.equal(change(central, west), "applied: true")
		c.equal(change(central, west), "applied: true")
		if entries := c.entries(audit.HostChain, residency.KindRegionSet); len(entries) != 2 {
			c.t.Errorf("entries: %v", entries)
		}
		c.equal(change(boundaries.Remove("eu-central"), boundaries.Remove("eu-west")), "applied: false\n"+`1 orders in eu-west move from "eu" to ""`)
	})
}
