package verdictsim

import (
	"testing"
	"time"
)

// Samples omit abandoned calls, so those must not pass for the failures of a single client.
func TestAbandonedRequestsAfterThePromotionAreAWarning(t *testing.T) {
	for _, background := range []float64{0, 0.005} {
		c := scenario{settings: withStandby, rate: 3, clients: 20, before: 5 * time.Minute, patience: 3 * time.Second}
		c.run(t, func(t *testing.T, s *simulation) {
			s.expect(time.Hour, promoted, "")
			s.release.respond = onCanary(func(x *exchange) {
				x.failIf(x.dice < background)
				if x.dice > 0.8 {
					x.latency = time.Hour
				}
			})
			s.sendTraffic(3*time.Minute, always)
			s.awaitSummary(0, "warning: v2 is failing requests")
		})
	}
}
