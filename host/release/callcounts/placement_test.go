package callcounts

import (
	"math"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/callstats"
	"github.com/dodona-project/dodona/host/residency/regions"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	statev1 "github.com/dodona-project/dodona/proto/state/v1"
)

func TestOverlap(t *testing.T) {
	var table *regions.Table
	for region, boundary := range map[string]string{"west": "eu", "central": "eu", "zurich": "ch"} {
		next, err := table.With(region, &donav1.Region{Name: region, Boundary: boundary}, time.Now())
		if err != nil {
			t.Fatal(err)
		}
		table = next
	}
	p := &Placement{Table: table, Endpoints: map[string]string{}, Cells: []*statev1.Cell{{Variant: "v2", Region: "west", Live: 1}}}
	for _, region := range []string{"west", "central", "zurich", "us"} {
		p.Endpoints[region] = region
		p.Cells = append(p.Cells, &statev1.Cell{Variant: "v1", Region: region, Live: 2})
	}
	for _, c := range []struct {
		from, variant, to string
		prefersLocal      bool
		want              float64
	}{
		{"west", "v2", "west", false, 0.5},
		{"west", "v1", "west", false, 1},
		{"west", "v1", "central", false, 0},
		{"us", "v2", "west", false, 0.25},
		{"us", "v1", "us", false, 0},
		{"west", "v2", "west", true, 1},
		{"us", "v2", "west", true, 0},
		// Load reports name no endpoint.
		{"west", "v1", "", false, 1},
		{"zurich", "v1", "", false, 0},
	} {
		call := &donav1.CallOutcome{Variant: c.variant, EndpointId: c.to}
		p.Callers = map[*donav1.CallOutcome]Caller{call: {regions.Place{Region: c.from, Boundary: table.BoundaryOf(c.from)}, c.prefersLocal}}
		if got := p.pair("v2", "v1").overlap(call); got != c.want {
			t.Errorf("%+v: got %v", c, got)
		}
	}
}

// Sticky sessions have kept all calls to v2 in one of its two regions.
func TestOverlapFollowsTheServedCalls(t *testing.T) {
	p := &Placement{Endpoints: map[string]string{"west": "west", "us": "us"}, served: &statev1.ServedCalls{}}
	for _, region := range []string{"west", "us"} {
		p.Cells = append(p.Cells, &statev1.Cell{Variant: "v1", Region: region, Live: 1}, &statev1.Cell{Variant: "v2", Region: region, Live: 1})
		p.addServed(Caller{}, "v1", region, 900)
	}
	expect := func(variant, region string, want float64) {
		t.Helper()
		got := p.pair("v2", "v1").overlap(&donav1.CallOutcome{Variant: variant, EndpointId: region})
		if math.Abs(got-want) > 0.05 {
			t.Errorf("%v of the calls to %s in %s are compared, want %v", got, variant, region, want)
		}
	}
	expect("v2", "west", 1)
	p.addServed(Caller{}, "v2", "west", 1000)
	expect("v2", "west", 0.5)
	expect("v1", "west", 1)
	expect("v1", "us", 0)

	for range 5000 { // those sessions have ended
		p.addServed(Caller{}, "v2", "west", 1)
		p.addServed(Caller{}, "v2", "us", 1)
	}
	expect("v2", "west", 1)
	expect("v1", "us", 1)
}

func TestThinnedScalesAggregatedCalls(t *testing.T) {
	call := &donav1.CallOutcome{Count: 4000, Success: true, LatenciesUs: []uint64{1000, 90_000}, LatencyCounts: []uint32{3000, 1000}}
	var h statev1.Histogram
	new(Batch).count(&h, thinned(call, 0.25))
	if slow := callstats.CountAbove(h.Counts, 50*time.Millisecond); h.Requests != 1000 || slow != 250 || call.Count != 4000 {
		t.Errorf("got %d calls, %d of them slow; the original has %d", h.Requests, slow, call.Count)
	}
	kept := 0.0
	for range 10_000 {
		if thinned(&donav1.CallOutcome{}, 0.25) != nil {
			kept++
		}
	}
	if math.Abs(kept-2500) > 400 {
		t.Errorf("kept %v of 10000 single calls, want a quarter", kept)
	}
}
