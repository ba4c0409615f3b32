package xds

import (
	"strings"
	"time"

	endpointv3 "github.com/envoyproxy/go-control-plane/envoy/config/endpoint/v3"

	"github.com/dodona-project/dodona/internal/spec/limits"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

// LoadInterval is how often clients send load reports.
const LoadInterval = time.Second

// Outcomes converts a load report. Calls are dated at the start of their interval, so that
// they never count toward a rollout step that began after them. Only the first report of a
// stream can cover an outage; later, a long interval means that the cluster was idle.
// The outcomes name no endpoint, so they do not count toward its utilization or error rate.
func Outcomes(report []*endpointv3.ClusterStats, now time.Time, first bool) (calls []*donav1.CallOutcome) {
	for _, cluster := range report {
		service, routed, _ := strings.Cut(cluster.ClusterName, "/")
		age := LoadInterval
		if first {
			age = max(age, cluster.LoadReportInterval.AsDuration())
		}
		add := func(variant string, success bool, n uint64) {
			if n > 0 {
				calls = append(calls, &donav1.CallOutcome{Service: service, Variant: variant, Success: success,
					Count: uint32(min(n, limits.CountPerItem)), UnixMs: now.Add(-age).UnixMilli(), LoadReport: true})
			}
		}
		for _, l := range cluster.UpstreamLocalityStats {
			add(l.Locality.GetSubZone(), true, l.TotalSuccessfulRequests)
			add(l.Locality.GetSubZone(), false, l.TotalErrorRequests)
			if l.Locality.GetRegion() == failoverLocality { // as in the SDK, a failed connection counts even if a retry succeeds
				add(routed, false, l.TotalIssuedRequests)
			}
		}
	}
	return calls
}
