package api_test

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/protocol/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func routeOf(values string) residency.Route { return residency.RouteOf(strings.Fields(values)) }

// thisMoment returns a span that has just ended.
func thisMoment() residency.Span {
	now := time.Now().UnixMilli()
	time.Sleep(3 * time.Millisecond)
	return residency.Span{FromMS: now, ToMS: now}
}

func TestRecentFlows(t *testing.T) {
	e := newEdge(t)
	client := donav1.NewRegionsClient(e.conn)
	list := func() *donav1.ListRecentFlowsReply {
		t.Helper()
		reply, err := client.ListRecentFlows(ctx(t), &donav1.ListRecentFlowsRequest{})
		fatal(t, err)
		return reply
	}
	if got := list(); len(got.Regions)+len(got.Flows) > 0 || got.Incomplete || got.Conclusion.Verdict != "unknown" {
		t.Errorf("without regions: %v", got)
	}
	began := time.Now().Unix()
	_, err := client.SetRegion(ctx(t), &donav1.SetRegionRequest{Name: "eu-west", Boundary: new("eu"), Force: true})
	fatal(t, err)
	_, err = e.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "pay", Strategy: "round-robin"})
	fatal(t, err)
	span := thisMoment()
	count := func(c *audit.Counts) {
		c.Flow(residency.Flow{Route: routeOf("front eu-west declared eu us-east declared crossing"), Count: 5, Failed: 1, Span: span}, time.Minute)
		c.ResidencyGap(residency.Gap{Reason: residency.Outdated, Caller: "front", Risk: residency.MayCross, Count: 1, LongestMS: 70, Span: span})
		c.Gap(audit.GapClient, 2)
	}
	countPending(e, "pay", "host:a", count)
	fatal(t, audit.New("example.org").Summarize(ctx(t), e.store, ""))
	countPending(e, "pay", "host:a", count)
	countPending(e, "pay", "host:b", count)

	head := func() (seq uint64) {
		fatal(t, e.store.View(ctx(t), func(tx store.ReadTx) (err error) {
			seq, _, err = audit.New("example.org").Head(tx, "pay")
			return err
		}))
		return seq
	}
	thisMoment()
	before, got := head(), list()
	want := &donav1.ListRecentFlowsReply{
		Regions: []*donav1.Region{{Name: "eu-west", Boundary: "eu"}},
		Flows: []*donav1.CallFlow{{
			Service: "pay", Caller: "front", CallerRegion: "eu-west", CallerSource: "declared", Boundary: "eu",
			EndpointRegion: "us-east", EndpointSource: "declared", Result: "crossing", Status: "crossing", Count: 15, Failed: 3,
		}},
	}
	if calls := (&donav1.ListRecentFlowsReply{Regions: got.Regions, Flows: got.Flows}); !proto.Equal(calls, want) {
		t.Errorf("got  %v\nwant %v", calls, want)
	}
	var gaps []string
	for _, g := range got.Gaps {
		gaps = append(gaps, fmt.Sprintln(g.Reason, g.Caller, g.Risk, g.Count, g.LongestMs))
	}
	if want := "outdated front crossing 3 70\nlost_reports  uncounted 6 0\n"; strings.Join(gaps, "") != want {
		t.Errorf("gaps: %q, want %q", gaps, want)
	}
	if got.Conclusion.Verdict != "crossed" || got.FromUnix < began || got.Incomplete {
		t.Errorf("from %d, want the boundary's start %d; incomplete %t; %v", got.FromUnix, began, got.Incomplete, got.Conclusion)
	}
	if head() != before {
		t.Error("listing chained the pending counts")
	}

	countPending(e, "pay", "host:a", func(c *audit.Counts) {
		for i := range 2100 {
			c.Flow(residency.Flow{Route: routeOf(fmt.Sprintf("c%d eu-west declared eu eu-west declared inside", i)), Span: span, Count: 99}, time.Minute)
		}
	})
	got = list()
	if !got.Incomplete || len(got.Flows) != 2000 || got.Flows[0].Result != "crossing" {
		t.Errorf("with too many rows: incomplete %t, %d rows, the first %v", got.Incomplete, len(got.Flows), got.Flows[0])
	}
}

func TestRecentFlowsAreNeverGreenIfEntriesWereNotRead(t *testing.T) {
	e := newEdge(t)
	client := donav1.NewRegionsClient(e.conn)
	_, err := client.SetRegion(ctx(t), &donav1.SetRegionRequest{Name: "eu-west", Boundary: new("eu"), Force: true})
	fatal(t, err)
	e.createServices("pay")
	countPending(e, "pay", "host:a", func(c *audit.Counts) {
		c.Flow(residency.Flow{Route: routeOf("front eu-west network eu eu-west network inside"), Count: 5, Span: thisMoment()}, time.Minute)
	})
	expect := func(verdict string, incomplete bool) {
		t.Helper()
		got, err := client.ListRecentFlows(ctx(t), &donav1.ListRecentFlowsRequest{})
		fatal(t, err)
		if got.Conclusion.Verdict != verdict || got.Incomplete != incomplete {
			t.Errorf("incomplete %t, %v; want %s", got.Incomplete, got.Conclusion, verdict)
		}
	}
	expect("contained", false)
	for range 12 {
		fatal(t, e.store.Update(ctx(t), store.Hard, func(tx store.Tx) (err error) {
			for range 100 {
				err = errors.Join(err, audit.New("example.org").Append(tx, "pay", audit.Entry{Kind: "flag.set", Actor: "admin"}))
			}
			return err
		}))
	}
	expect("unproven", true)
}
