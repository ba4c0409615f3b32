package boundaries_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/internal/refusal"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func describe(change *donav1.RegionChange, err error) string {
	if err != nil {
		return err.Error()
	}
	lines := []string{fmt.Sprint("applied: ", change.Applied)}
	for _, lost := range change.LostServices {
		lines = append(lines, fmt.Sprintf("%d %s in %s (%s) lose %s", lost.Instances, lost.Caller, lost.CallerRegion, lost.Boundary, lost.Service))
	}
	for _, r := range change.ReleasedCallers {
		lines = append(lines, fmt.Sprintf("%d %s in %s move from %q to %q", r.Instances, r.Caller, r.CallerRegion, r.PreviousBoundary, r.Boundary))
	}
	for _, rule := range change.LostIngresses {
		lines = append(lines, "rule "+rule.Host)
	}
	for _, e := range change.ExcludedEndpoints {
		lines = append(lines, fmt.Sprintf("%s of %s is in %v", e.Endpoint.Id, e.Service, e.AddressRegions))
	}
	return strings.Join(lines, "\n")
}

func TestChangeShowsItsEffectFirst(t *testing.T) {
	inCluster(t, func(c *cluster) {
		ctx := c.t.Context()
		set := func(req *donav1.SetRegionRequest) string { return describe(c.editor.Set(ctx, "admin", req)) }
		c.register("central", "v1", "eu-central", "10.2.0.1:80")
		c.register("east", "v1", "us-east", "10.3.0.1:80")
		for host, region := range map[string]string{"eu.example.org": "eu-central", "us.example.org": "us-east"} {
			c.must(c.plane.SetIngress(ctx, "admin", &donav1.SetIngressRequest{Service: "pay", Host: host, AllowedRegions: []string{region}}))
		}
		other := c.withCaller()
		other.Join(client("b", "eu-west", ""), "pay", 0)
		other.Join(client("left", "eu-west", ""), "pay", 0)(true)
		other.Join(callerledger.Client{Kind: callerledger.Ingress, Origin: callerledger.Origin{Region: "eu-central"}}, "", 0)
		time.Sleep(time.Second)
		version := c.version()

		west := &donav1.SetRegionRequest{Name: "eu-west", Boundary: new("eu")}
		c.equal(set(west), "applied: false\n2 orders in eu-west (eu) lose pay\nrule eu.example.org\nrule us.example.org")
		central := &donav1.SetRegionRequest{Name: "eu-central", Boundary: new("eu")}
		c.equal(set(central), "applied: false\n2 orders in eu-west () lose pay\nrule us.example.org")
		c.equal(set(&donav1.SetRegionRequest{Name: "ap-south", Networks: []string{"10.3.0.0/16"}}), "applied: false\nrule us.example.org\neast of pay is in [ap-south]")
		c.equal(set(&donav1.SetRegionRequest{Name: "us-east", DryRun: true}), "applied: false")
		if c.version() != version {
			c.t.Fatal("a change that was not applied made a new version")
		}

		central.Force = true
		c.equal(set(central), "applied: true\n2 orders in eu-west () lose pay\nrule us.example.org")
		c.equal(set(west), "applied: true")
		c.equal(set(&donav1.SetRegionRequest{Name: "eu-west", Networks: []string{"10.1.0.0/16", " 10.1.0.0/16"}}), "applied: true")
		version = c.version()
		c.equal(set(west), "applied: true") // which keeps the networks
		if c.version() != version {
			c.t.Error("a repeated request made a new version")
		}
		c.equal(describe(c.editor.Delete(ctx, "admin", &donav1.DeleteRegionRequest{Name: "eu-central"})), "applied: false\n2 orders in eu-west (eu) lose pay\n"+
			"rule eu.example.org")
		c.equal(fmt.Sprint(c.entries(audit.HostChain, residency.KindRegionSet)), "[map[boundary:eu created:true forced:true region:eu-central] "+
			"map[boundary:eu created:true region:eu-west] map[boundary:eu networks:10.1.0.0/16 previous_boundary:eu region:eu-west]]")
	})
}

func TestInvalidChanges(t *testing.T) {
	inCluster(t, func(c *cluster) {
		rejects := func(req *donav1.SetRegionRequest, kind refusal.Kind, text string) {
			c.t.Helper()
			if _, err := c.editor.Set(c.t.Context(), "admin", req); !refusal.Is(err, kind) || !strings.Contains(err.Error(), text) {
				c.t.Errorf("%v: got %v, want %q", req, err, text)
			}
		}
		rejects(&donav1.SetRegionRequest{Name: "eu west"}, refusal.Invalid, "name")
		rejects(&donav1.SetRegionRequest{Name: "a", Boundary: new("<b>")}, refusal.Invalid, "boundary")
		for network, text := range map[string]string{
			"10.1.0.0": "must be a network such as", "": "must be a network such as", "10.1.2.3/16": "write 10.1.0.0/16", "::ffff:10.1.0.0/112": "as an IPv4 network",
		} {
			rejects(&donav1.SetRegionRequest{Name: "a", Networks: []string{network}}, refusal.Invalid, text)
		}
		var networks []string
		for i := range regions.MaxNetworks + 1 {
			networks = append(networks, fmt.Sprintf("2001:db8:%x::/48", i))
		}
		rejects(&donav1.SetRegionRequest{Name: "a", Networks: networks}, refusal.Invalid, "the limit is 64")
		for i := range regions.MaxRegions {
			c.setRegion(fmt.Sprint("r", i), fmt.Sprint("b", i%regions.MaxBoundaries), networks[1:]...)
		}
		rejects(&donav1.SetRegionRequest{Name: "a"}, refusal.Exhausted, "64 regions")
		rejects(&donav1.SetRegionRequest{Name: "r0", Boundary: new("another")}, refusal.Exhausted, "16 boundaries")

		c.equal(describe(c.editor.Delete(c.t.Context(), "admin", &donav1.DeleteRegionRequest{Name: "r0"})), "applied: true")
		c.equal(describe(c.editor.Delete(c.t.Context(), "admin", &donav1.DeleteRegionRequest{Name: "r0"})), "region r0 not found")
	})
}
