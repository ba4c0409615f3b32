package api_test

import (
	"fmt"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/host/audit"
	"github.com/dodona-project/dodona/host/store"
	"github.com/dodona-project/dodona/internal/residency"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestRecentFlows(t *testing.T) {
	e := newEdge(t)
	client := donav1.NewRegionsClient(e.conn)
	list := func() *donav1.ListRecentFlowsReply {
		t.Helper()
		reply, err := client.ListRecentFlows(ctx(t), &donav1.ListRecentFlowsRequest{})
		fatal(t, err)
		return reply
	}
	if got := list(); len(got.Regions)+len(got.Flows) > 0 || got.Incomplete {
		t.Errorf("without regions: %v", got)
	}
	_, err := client.SetRegion(ctx(t), &donav1.SetRegionRequest{Name: "eu-west", Boundary: new("eu"), Force: true})
	fatal(t, err)
	_, err = e.client.SetServicePolicy(ctx(t), &donav1.SetServicePolicyRequest{Service: "pay", Strategy: "round-robin"})
	fatal(t, err)
	crossing := residency.RouteOf(strings.Fields("front eu-west declared eu us-east declared crossing"))
	count := func(c *audit.Counts) {
		c.Flow(residency.Flow{Route: crossing, Count: 5, Failed: 1}, time.Minute)
		c.ResidencyGap(residency.Gap{Reason: residency.Outdated, Caller: "front", Count: 1, LongestMS: 70})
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
	before, got := head(), list()
	want := &donav1.ListRecentFlowsReply{
		FromUnix: got.ToUnix - 900, ToUnix: got.ToUnix, Regions: []*donav1.Region{{Name: "eu-west", Boundary: "eu"}},
		Flows: []*donav1.CallFlow{{
			Service: "pay", Caller: "front", CallerRegion: "eu-west", CallerSource: "declared", Boundary: "eu",
			EndpointRegion: "us-east", EndpointSource: "declared", Result: "crossing", Count: 15, Failed: 3,
		}},
		Gaps: []*donav1.ResidencyGap{{Reason: "lost_reports", Count: 6}, {Reason: "outdated", Caller: "front", Count: 3, LongestMs: 70}},
	}
	if !proto.Equal(got, want) {
		t.Errorf("got  %v\nwant %v", got, want)
	}
	if head() != before {
		t.Error("listing chained the pending counts")
	}

	countPending(e, "pay", "host:a", func(c *audit.Counts) {
		for i := range 2100 {
			c.Flow(residency.Flow{Route: residency.RouteOf(strings.Fields(fmt.Sprintf("c%d eu-west declared eu eu-west declared inside", i))), Count: 99}, time.Minute)
		}
	})
	got = list()
	if !got.Incomplete || len(got.Flows) != 2000 || got.Flows[0].Result != "crossing" {
		t.Errorf("with too many rows: incomplete %t, %d rows, the first %v", got.Incomplete, len(got.Flows), got.Flows[0])
	}
}
