package boundaries_test

import (
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// withCaller starts a host to which the client a in eu-west is connected. Reports do not go through
// that host.
func (c *cluster) withCaller() *callerledger.Tracker {
	tracker, _ := c.startHost("h2")
	tracker.Join(client("a", "eu-west", "10.1.0.9"), "pay", 0)
	time.Sleep(time.Second)
	return tracker
}

func TestEveryCallIsCountedOnce(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.threeRegions()
		c.register("named", "v1", "eu-west", "pay.example.org:80")
		tracker := c.withCaller()
		tracker.Join(client("us", "us-east", "192.0.2.1"), "pay", 0)
		tracker.Join(client("liar", "eu-west", "10.3.0.9"), "pay", 0)
		tracker.Join(client("quiet", "", "10.2.0.9"), "pay", 0)
		tracker.Join(client("typo", "eu-wst", "192.0.2.1"), "pay", 0)
		time.Sleep(time.Hour)
		v := c.version()

		failed, late, retired := call("west", v, 2), call("west", v, 10), call("west", v, 100)
		failed.Success = false
		late.UnixMs -= (30 * time.Minute).Milliseconds()
		retired.Variant = "v0"
		batch := &donav1.StatsBatch{ReporterId: "a", Sequence: 1, Abandoned: []*donav1.CallOutcome{call("west", v, 0)},
			Calls: []*donav1.CallOutcome{call("west", v, 1000), failed, late, retired, call("named", v, 7), call("east", v, 8), call("gone", v, 9)}}
		c.send(batch)
		c.send(batch)
		c.equal(c.crossings(), "orders in boundary eu called pay in us-east without an exception")
		for _, name := range []string{"us", "liar", "quiet", "typo", "stranger"} {
			c.report(name, call("central", v, 0))
		}
		c.equal(c.flows(), `orders - unknown - eu-central network unplaced 0/1
orders eu-central address eu eu-central network inside 0/1
orders eu-west conflict eu eu-central network inside 0/1
orders eu-west network eu - unknown unlocated 0/9
orders eu-west network eu eu-west declared inside 0/7
orders eu-west network eu eu-west network inside 3/1113
orders eu-west network eu us-east network crossing 0/8
orders eu-wst undefined - eu-central network unplaced 0/1
orders us-east declared - eu-central network unbounded 0/1`)

		c.view(func(tx store.ReadTx) error {
			warnings, err := callerledger.Warnings(tx, "pay")
			for i := range warnings {
				warnings[i], _, _ = strings.Cut(warnings[i], ":")
			}
			c.equal(strings.Join(warnings, "\n"), `caller orders declares no region; its address places it in eu-central
caller orders declares region eu-west, but connects from the networks of us-east, so it stays inside boundary eu
caller orders declares region eu-wst, which is not defined, so it reaches only services with --cross-boundary`)
			return err
		})
		if alarms := tracker.Alarms(); len(alarms) != 1 || !strings.Contains(alarms[0], "connects from the networks of us-east") {
			c.t.Errorf("alarms: %q", alarms)
		}
	})
}

func TestRegionIsNotTakenFromALaterRegistration(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.register("x", "v1", "us-east", "10.3.0.1:80")
		beforeRegions := c.version()
		c.end("x", session.Goodbye)
		c.threeRegions()
		c.withCaller()
		time.Sleep(time.Minute)
		c.register("x", "v1", "us-east", "10.3.0.1:80")
		inUS := c.version()
		c.register("x", "v1", "eu-west", "10.1.0.1:80")
		inWest := c.version()
		c.end("x", session.Expired)
		silent := call("x", c.version(), 4)
		silent.LastResort = true
		_, err := c.plane.Sync(c.t.Context(), &donav1.SyncEndpointsRequest{Source: "kube", Service: "pay", Put: []*donav1.SyncedEndpoint{
			{Id: "other", Variant: "v1", Region: "us-east", Address: "10.3.0.2:80"},
			{Id: "x", Variant: "v1", Region: "eu-central", Address: "10.2.0.1:80"},
		}})
		c.must(err)
		c.report("a", call("x", beforeRegions, 1), call("x", inUS, 2), call("x", inWest, 3), silent, call("x", c.version(), 5))
		c.equal(c.flows(), `orders eu-west network eu - unknown unlocated 0/1
orders eu-west network eu eu-central network inside 0/5
orders eu-west network eu eu-west network inside 0/3
orders eu-west network eu eu-west silent inside 0/4
orders eu-west network eu us-east network crossing 0/2`)
	})
}

func TestCallsByAnEarlierRule(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.withCaller()
		stale := c.version()
		before := call("east", stale, 1)
		time.Sleep(time.Minute)
		c.threeRegions()
		time.Sleep(2 * time.Second)
		during := call("east", stale, 10)
		time.Sleep(time.Minute)
		cutOff := call("east", stale, 100)
		time.Sleep(time.Minute)
		// Neither an unrelated change nor a later exception excuses those calls.
		c.setRegion("ap-south", "apac")
		c.setRegion("ap-south", "")
		c.setRegion("eu-west", "eu", "10.1.0.0/16", "10.11.0.0/16")
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(true)})
		excepted := c.version()
		c.report("a", before, during, cutOff, call("east", excepted, 1000))
		time.Sleep(time.Minute)
		c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: new(false)})
		c.report("a", call("east", excepted, 10_000))
		time.Sleep(30 * time.Second)
		c.report("a", call("east", excepted, 100_000))
		c.equal(c.flows(), `orders eu-west network eu us-east network crossing 0/100100
orders eu-west network eu us-east network exception 0/1000
orders eu-west network eu us-east network transition 0/10010
orders eu-west undefined - us-east undefined unbounded 0/1`)
		c.equal(c.datedGaps("pay"), "")
	})
}

func TestStreamsWithoutAnEndpointAreGaps(t *testing.T) {
	streams := &donav1.OpenCalls{Service: "pay", Variant: "v1", Count: 1, Streaming: true}
	outside := &donav1.OpenCalls{Service: "pay", Variant: "v1", Count: 1, Streaming: true, OutsideBoundary: true}
	none := &donav1.OpenCalls{Service: "pay"}
	for name, test := range map[string]struct {
		region        *string // stating it is optional
		exempt        bool
		before, after *donav1.OpenCalls
		want          string
	}{
		"no region":                 {nil, false, streams, streams, "outdated crossing eu 00:00:40.000-00:01:01.000"},
		"no region, new streams":    {nil, false, none, streams, "outdated crossing eu 00:00:40.000-00:01:01.000"},
		"no region, closed streams": {nil, false, streams, none, ""},
		"SDK":                       {new("eu-west"), false, streams, streams, "unconfirmed uncounted eu 00:00:40.000-00:01:01.000"},
		"SDK, exempt":               {new("eu-west"), true, streams, streams, "unconfirmed exception eu 00:00:40.000-00:01:01.000"},
		"SDK cannot close":          {new("eu-west"), false, streams, outside, "outdated crossing eu 00:00:40.000-00:01:01.000"},
	} {
		t.Run(name, func(t *testing.T) {
			inCluster(t, func(c *cluster) {
				c.threeInstances()
				c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: &test.exempt})
				c.withCaller()
				send := func(sequence uint64, open *donav1.OpenCalls) {
					c.send(&donav1.StatsBatch{ReporterId: "a", Sequence: sequence, CallerRegion: test.region, Open: []*donav1.OpenCalls{open}})
				}
				send(1, streams)
				send(2, test.before)
				c.threeRegions()
				time.Sleep(time.Minute)
				send(3, test.after)
				c.equal(c.datedGaps("pay"), test.want)
			})
		})
	}
}

func TestUncountedCallsAreGaps(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.threeRegions()
		c.withCaller()
		c.must(c.plane.SetShared(c.t.Context(), "admin", &donav1.SetSharedServiceRequest{Service: "pay", Consumers: []string{"front"}}))
		c.send(&donav1.StatsBatch{ReporterId: "a", Sequence: 1, Dropped: 5, Calls: []*donav1.CallOutcome{call("west", c.version(), 3)}})
		c.equal(c.flows(), "")
		gap := c.entries(audit.HostChain, "residency.gap")[0]
		c.equal(gap["reason"]+" "+gap["count"], "dropped,rejected 5,3")
	})
}

func TestReportWithoutRegionIsPlacedByItsWatch(t *testing.T) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.threeRegions()
		tracker, _ := c.startHost("h2")
		tracker.Join(client("watches", "eu-west", ""), "pay", 0)
		time.Sleep(time.Second)
		for _, id := range []string{"watches", "never"} {
			c.send(&donav1.StatsBatch{ReporterId: id, Sequence: 1, Calls: []*donav1.CallOutcome{call("east", c.version(), 40)}})
		}
		c.equal(c.flows(), `orders - unknown - us-east network unplaced 0/40
orders eu-west declared eu us-east network crossing 0/40`)
	})
}
