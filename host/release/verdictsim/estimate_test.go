package verdictsim

import (
	"fmt"
	"testing"
	"time"

	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
)

func TestEstimateWhileStableIsDown(t *testing.T) {
	for _, rate := range []float64{0.2, 1, 10} {
		scenario{rate: rate}.run(t, func(t *testing.T, s *simulation) {
			s.setHealthy(stable, false)
			var estimates []time.Time
			for range 60 {
				if left := s.replay(10 * time.Second).SecondsLeft; left > 0 {
					estimates = append(estimates, time.Now().Add(time.Duration(left)*time.Second))
				}
			}
			s.expect(0, promoted, "")
			if len(estimates) == 0 {
				t.Errorf("at %g requests/s, not even the last step had an estimate", rate)
			}
			for _, estimate := range estimates {
				if off := time.Since(estimate).Abs(); off > 30*time.Second {
					t.Fatalf("at %g requests/s, an estimate was off by %s", rate, off)
				}
			}
		})
	}
}

func TestEstimateReturnsWithStable(t *testing.T) {
	scenario{rate: 1}.run(t, func(t *testing.T, s *simulation) {
		s.replay(10 * time.Second)
		for _, healthy := range []bool{false, true} {
			s.setHealthy(stable, healthy)
			left := s.expect(20*time.Second, donav1.RolloutStatus_STATE_PROGRESSING, "").SecondsLeft
			if (left > 0) != healthy {
				t.Errorf("the estimate is %d s, and stable is healthy: %t", left, healthy)
			}
		}
	})
}

func TestPromotionCountsNoMoreVisitorsThanRequests(t *testing.T) {
	scenario{rate: 1}.run(t, func(t *testing.T, s *simulation) {
		s.replay(70 * time.Second)
		s.setHealthy(stable, false)
		reason := s.expect(time.Hour, promoted, "").Reason
		var requests, visitors int
		_, err := fmt.Sscanf(reason, "all steps completed and passed their checks: no worse than v1 in %d requests from %d visitors", &requests, &visitors)
		if err != nil || visitors > requests {
			t.Errorf("got %q (%v)", reason, err)
		}
	})
}
