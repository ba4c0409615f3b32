package samezone_test

import (
	"fmt"
	"math"
	"math/rand/v2"
	"strings"
	"testing"

	"google.golang.org/protobuf/encoding/prototext"
	"google.golang.org/protobuf/proto"

	"github.com/dodona-project/dodona/builtin/strategy/samezone"
	"github.com/dodona-project/dodona/plugins/strategy"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// endpoints returns n candidates with the given fields, in text format.
func endpoints(n int, zone, fields string) string {
	return strings.Repeat(fmt.Sprintf("candidates {group: %q %s} ", zone, fields), n)
}

func callers(zone string, requests int) string {
	return fmt.Sprintf("caller_zones {key: %q value: %d} ", zone, requests)
}

func request(t *testing.T, text string) *pluginv1.CompileRequest {
	req := &pluginv1.CompileRequest{}
	if err := prototext.Unmarshal([]byte(text+`scope: "service/web"`), req); err != nil {
		t.Fatal(err)
	}
	for i, c := range req.Candidates {
		c.Id = fmt.Sprint(i)
	}
	return req
}

func compile(t *testing.T, req *pluginv1.CompileRequest) *donav1.Plan {
	reply, err := samezone.Strategy{}.Compile(t.Context(), req)
	if err != nil {
		t.Fatal(err)
	}
	return reply.Plan
}

// describe lists the shares of each zone plan in percent.
func describe(p *donav1.Plan) string {
	var plans []string
	for _, z := range p.ZonePlans {
		percent := map[string]float64{}
		for zone, share := range z.GroupWeights {
			percent[zone] = math.Round(float64(share) / 100)
		}
		plans = append(plans, strings.TrimSuffix(z.Zone+"/"+z.Variant, "/")+strings.TrimPrefix(fmt.Sprint(percent), "map"))
	}
	return strings.Join(plans, " ")
}

func TestShares(t *testing.T) {
	even, busyA := callers("a", 10_000)+callers("b", 10_000), callers("a", 100_000)
	for _, tc := range []struct{ name, request, want string }{
		{"no reports", endpoints(2, "a", "") + endpoints(1, "b", ""), "a[a:100] b[b:100]"},
		{"callers in one of two equal zones", endpoints(2, "a", "") + endpoints(2, "b", "") + busyA, "a[a:100] b[b:100]"},
		{"a small zone without reports", endpoints(1, "a", "capacity: 9") + endpoints(9, "b", "capacity: 9"), "a[a:40 b:60] b[b:100]"},
		{"a small zone with many callers", endpoints(1, "a", "") + endpoints(9, "b", "") + busyA, "a[a:20 b:80] b[b:100]"},
		{"a small zone with few callers", endpoints(1, "a", "") + endpoints(9, "b", "") + callers("a", 1000) + callers("b", 9000), "a[a:100] b[b:100]"},
		{"a small zone with capacity to spare", endpoints(1, "a", "capacity: 10 utilization: 0.7") + endpoints(9, "b", "capacity: 10") + busyA, "a[a:100] b[b:100]"},
		{"an overloaded zone", endpoints(1, "a", "capacity: 10 utilization: 1 active: 20") + endpoints(1, "b", "capacity: 100") + busyA, "a[a:40 b:60] b[b:100]"},
		{"all zones are full", endpoints(1, "a", "utilization: 1") + endpoints(3, "b", "utilization: 1") + even, "a[a:50 b:50] b[b:100]"},
		{"unknown utilization is not idle", endpoints(1, "a", "requests: 9") + endpoints(9, "b", "utilization: 0.01") + busyA, "a[a:20 b:80] b[b:100]"},
		{"overflow goes where there is room", endpoints(1, "a", "") + endpoints(1, "b", "") + callers("a", 20_000) + callers("c", 20_000), "a[a:100] b[b:100] c[a:33 b:67]"},
		{"callers without a zone use capacity", endpoints(1, "a", "requests: 10000") + endpoints(9, "b", "requests: 10000") + callers("a", 50_000), "a[a:30 b:70] b[b:100]"},
		{"a failing zone", endpoints(1, "a", "requests: 10000 error_rate: 1") + endpoints(1, "b", "requests: 10000") + even, "a[a:5 b:95] b[b:100]"},
		{"a few errors", endpoints(1, "a", "requests: 10000 error_rate: 0.05") + endpoints(1, "b", "requests: 10000") + even, "a[a:100] b[b:100]"},
		{"all zones fail", endpoints(1, "a", "requests: 10000 error_rate: 0.5") + endpoints(1, "b", "requests: 10000 error_rate: 0.5") + even, "a[a:100] b[b:100]"},
		{"residency", endpoints(1, "a", `region: "us"`) + endpoints(1, "b", `region: "eu"`) + `allowed_regions: "eu" `, "a[b:100] b[b:100]"},
		{"endpoints without a zone", endpoints(2, "", ""), ""},
		{"a canary in one zone", endpoints(2, "a", `variant: "v1"`) + endpoints(2, "b", `variant: "v1"`) + endpoints(1, "b", `variant: "v2"`), "a[a:100] a/v2[b:100] b[b:100]"},
		{"another variant's endpoints add no capacity", endpoints(1, "a", `variant: "v1"`) + endpoints(9, "b", `variant: "v1"`) + endpoints(8, "a", `variant: "v2"`),
			"a[a:100] a/v1[a:40 b:60] b[b:100] b/v2[a:100]"},
	} {
		if got := describe(compile(t, request(t, tc.request))); got != tc.want {
			t.Errorf("%s: got %s, want %s", tc.name, got, tc.want)
		}
	}
}

// The load follows each plan, with 3% of noise.
func TestPlanSettlesAndReturns(t *testing.T) {
	random := rand.New(rand.NewPCG(1, 2))
	req := request(t, endpoints(1, "a", "capacity: 10")+endpoints(1, "b", "capacity: 100"))
	local := 1.0
	for _, phase := range []struct{ inFlight, least, most float64 }{{4, 1, 1}, {20, 0.36, 0.45}, {60, 0.12, 0.15}, {8.2, 0.94, 1}, {4, 1, 1}} {
		changes := 0
		for range 100 {
			load := phase.inFlight * (0.97 + 0.06*random.Float64())
			req.CallerZones = map[string]uint64{"a": uint64(1000 * load)}
			for i, share := range []float64{local, 1 - local} {
				c := req.Candidates[i]
				c.Requests, c.Active, c.Utilization = uint32(1000*load*share), uint32(math.Round(load*share)), min(load*share/float64(c.Capacity), 1)
			}
			next := compile(t, req)
			if !proto.Equal(next, req.Previous) {
				changes++
			}
			req.Previous, local = next, float64(next.ZonePlans[0].GroupWeights["a"])/10_000
		}
		if changes > 3 || local < phase.least || local > phase.most {
			t.Errorf("%+v: %.2f local after %d changes", phase, local, changes)
		}
	}
}

func TestBusiestZonesGetThePlans(t *testing.T) {
	text := callers("z", 100)
	for i := range 200 {
		text += endpoints(1, fmt.Sprint("a", i), "")
	}
	plans := compile(t, request(t, text)).ZonePlans
	if len(plans) != strategy.MaxZonePlans || plans[len(plans)-1].Zone != "z" {
		t.Errorf("%d plans, the last for %s", len(plans), plans[len(plans)-1].Zone)
	}
}
