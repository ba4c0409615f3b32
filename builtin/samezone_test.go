package builtin_test

import (
	"fmt"
	"testing"

	"github.com/dodona-project/dodona/plugins"
	"github.com/dodona-project/dodona/plugins/strategy"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

func TestSameZoneSettings(t *testing.T) {
	h := startHost(t)
	await(t, h, plugins.KindStrategy, "same-zone")
	for _, tc := range []struct {
		config      map[string]any
		utilization float64
		want        string // the shares of zone a, which has all callers; empty = rejected
	}{
		{nil, 0, "map[a:10000]"},
		{map[string]any{"max_skew": 1.5}, 0, "map[a:7500 b:2500]"},
		{map[string]any{"max_utilization": 0.3}, 0.5, "map[a:6000 b:4000]"},
		{map[string]any{"max_skew": 0.5}, 0, ""},
		{map[string]any{"max_utilization": 80}, 0, ""},
	} {
		result, err := strategy.New(patientHost{h}).CompileWith(t.Context(), "same-zone", config(t, tc.config), &pluginv1.CompileRequest{
			Scope: "service/web", CallerZones: map[string]uint64{"a": 1e9}, AllowedRegions: []string{"eu"},
			Candidates: []*pluginv1.Candidate{
				{Id: "1", Group: "a", Region: "eu", Weight: 1, Utilization: tc.utilization},
				{Id: "2", Group: "b", Region: "eu", Weight: 1},
				{Id: "3", Group: "c", Region: "us", Weight: 1},
			},
		})
		var got string
		if plans := result.Plan.GetZonePlans(); len(plans) > 0 {
			got = fmt.Sprint(plans[0].GroupWeights)
		}
		if got != tc.want || (err != nil) != (tc.want == "") {
			t.Errorf("%+v: got %s, %v", tc, got, err)
		}
	}
}
