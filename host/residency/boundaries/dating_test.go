package boundaries_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/residency/callerledger"
	"github.com/dodona-project/dodona/host/residency/regions"
	"github.com/dodona-project/dodona/host/service"
	"github.com/dodona-project/dodona/host/service/reports"
	"github.com/dodona-project/dodona/host/session"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// timesOf formats a span. Virtual time begins at midnight.
func timesOf(span residency.Span) string {
	const layout = "15:04:05.000"
	return time.UnixMilli(span.FromMS).UTC().Format(layout) + "-" + time.UnixMilli(span.ToMS).UTC().Format(layout)
}

func (c *cluster) datedFlows() string {
	c.t.Helper()
	var lines []string
	for _, f := range c.flowRows() {
		lines = append(lines, fmt.Sprintf("%s %s ended %d open %d", timesOf(f.Span), f.Result, f.Count, f.Open))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

// datedGaps lists a chain's gaps, or those with some reasons.
func (c *cluster) datedGaps(chain string, reasons ...residency.Reason) string {
	c.t.Helper()
	var lines []string
	for _, detail := range c.entries(chain, residency.KindGap) {
		c.must(residency.EachGap(func(key string) string { return detail[key] }, func(g residency.Gap) {
			if len(reasons) == 0 || slices.Contains(reasons, g.Reason) {
				lines = append(lines, fmt.Sprintf("%s %s %s %s", g.Reason, g.Risk, g.Boundary, timesOf(g.Span)))
			}
		}))
	}
	slices.Sort(lines)
	return strings.Join(lines, "\n")
}

func (c *cluster) crossings() (text string) {
	c.t.Helper()
	c.view(func(tx store.ReadTx) error {
		texts, err := regions.RecentCrossings(tx, 10)
		text = strings.Join(texts, "\n")
		return err
	})
	return text
}

// fromWest sends a batch of a caller in eu-west.
func (c *cluster) fromWest(batch *donav1.StatsBatch) {
	c.t.Helper()
	c.batches++
	batch.ReporterId, batch.Sequence = "a", c.batches
	batch.CallerRegion, batch.SentUnixMs = new("eu-west"), time.Now().UnixMilli()
	ctx := reports.WithOrigin(c.t.Context(), callerledger.Origin{Region: "eu-west"})
	_, _, err := c.reports.Take(ctx, service.Reporter{Actor: "orders", Service: "orders"}, batch)
	c.must(err)
}

func (c *cluster) callsFromWest(calls ...*donav1.CallOutcome) {
	c.t.Helper()
	c.fromWest(&donav1.StatsBatch{Calls: calls})
}

// inBoundary runs a test one minute after the regions were defined.
func inBoundary(t *testing.T, test func(c *cluster)) {
	inCluster(t, func(c *cluster) {
		c.threeInstances()
		c.threeRegions()
		time.Sleep(time.Minute)
		test(c)
	})
}

func (c *cluster) exempt(granted bool) {
	c.t.Helper()
	c.setPolicy(&donav1.SetServicePolicyRequest{CrossBoundary: &granted})
}

func TestCallsThatStayedInsideByEarlierRulesAreNoGap(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		stale := c.version()
		c.setRegion("us-east", "", "10.3.0.0/16", "10.4.0.0/16")
		c.setRegion("eu-central", "")
		time.Sleep(time.Minute)
		c.callsFromWest(call("west", stale, 240))
		c.equal(c.datedFlows(), "00:02:00.000-00:02:00.000 inside ended 240 open 0")
		c.equal(c.datedGaps("pay")+c.datedGaps(audit.HostChain, residency.Outdated), "")
	})
}

func TestLateCallsAreClassifiedByTheRulesOfTheirTime(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		crossing, inside := call("east", c.version(), 1), call("central", c.version(), 10)
		time.Sleep(time.Minute)
		c.exempt(true)
		excepted := call("east", c.version(), 100)
		time.Sleep(time.Minute)
		c.exempt(false)
		c.setRegion("eu-central", "")
		time.Sleep(time.Minute)
		c.setRegion("eu-west", "")
		c.end("central", session.Goodbye)
		time.Sleep(3 * 24 * time.Hour)
		c.update(func(tx store.Tx) error { return regions.ForgetPast(tx, 10) })
		c.callsFromWest(crossing, inside, excepted)
		c.equal(c.datedFlows(), `00:01:00.000-00:01:00.999 crossing ended 1 open 0
00:01:00.000-00:01:00.999 inside ended 10 open 0
00:02:00.000-00:02:00.999 exception ended 100 open 0`)
	})
}

func TestRowsDoNotStraddleMidnight(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		time.Sleep(24*time.Hour - time.Minute - time.Second)
		before := call("west", c.version(), 1)
		time.Sleep(time.Second)
		after := call("west", c.version(), 2)
		time.Sleep(time.Second)
		c.callsFromWest(before, after)
		c.fromWest(&donav1.StatsBatch{Delayed: true, Calls: []*donav1.CallOutcome{call("west", c.version(), 4)}})
		c.equal(c.datedFlows(), `00:00:00.000-00:00:00.999 inside ended 2 open 0
23:59:41.000-00:00:01.000 inside ended 4 open 0
23:59:59.000-23:59:59.999 inside ended 1 open 0`)
	})
}

func TestCallsWithAbsurdTimesAreGaps(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		inside, outside := call("west", c.version(), 1), call("east", c.version(), 1)
		inside.UnixMs, outside.UnixMs = 5000, 1<<62
		c.callsFromWest(inside, outside)
		c.equal(c.datedFlows(), "")
		c.equal(c.datedGaps(audit.HostChain, residency.Rejected), `rejected crossing eu 00:00:40.000-00:01:00.000
rejected uncounted eu 00:00:40.000-00:01:00.000`)
	})
}

func TestLateGapDoesNotCoverTheTimeSince(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		early := call("west", c.version(), 1)
		time.Sleep(time.Hour)
		recent := call("west", c.version(), 1)
		early.Service, recent.Service = "deleted", "deleted"
		c.callsFromWest(early, recent)
		c.equal(c.datedGaps(audit.HostChain, residency.Rejected), `rejected uncounted eu 00:01:00.000-00:01:00.999
rejected uncounted eu 01:01:00.000-01:01:00.000`)
		c.equal(c.entries(audit.HostChain, residency.KindGap)[0]["caller_region"], "eu-west,eu-west")
	})
}

func TestLoadReportsStayInsideUnlessTheRulesLetThemLeave(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		report := func() {
			load := call("", 0, 5)
			load.LoadReport = true
			time.Sleep(time.Second)
			c.callsFromWest(load)
		}
		report()
		time.Sleep(time.Minute)
		c.exempt(true)
		report()
		c.equal(c.datedFlows(), `00:01:00.000-00:01:01.000 inside ended 5 open 0
00:02:01.000-00:02:02.000 unlocated ended 5 open 0`)
	})
}

func TestLongCallCoversItsDuration(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		time.Sleep(10 * time.Minute)
		long := call("west", c.version(), 1)
		long.LatencyUs = uint64((5 * time.Minute).Microseconds())
		c.callsFromWest(long)
		c.equal(c.datedFlows(), `00:06:00.000-00:11:00.000 inside ended 0 open 1
00:11:00.000-00:11:00.000 inside ended 1 open 0`)
	})
}

func TestCrossingAlarmLastsAnHour(t *testing.T) {
	inBoundary(t, func(c *cluster) {
		c.callsFromWest(call("east", c.version(), 1))
		forget := func(tx store.Tx) error { return regions.ForgetCrossings(tx, 10) }
		time.Sleep(59 * time.Minute)
		c.update(forget)
		c.equal(c.crossings(), "orders in boundary eu called pay in us-east without an exception")
		time.Sleep(2 * time.Minute)
		c.equal(c.crossings(), "")
		c.update(forget)
		c.view(func(tx store.ReadTx) error {
			record, err := tx.Get(regions.CrossingPrefix + "pay")
			c.equal(string(record.Value), "")
			return err
		})
	})
}
