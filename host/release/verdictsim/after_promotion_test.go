package verdictsim

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"github.com/dodona-project/dodona/host/release/rollout"
	donav1 "github.com/dodona-project/dodona/proto/dona/v1"
	pluginv1 "github.com/dodona-project/dodona/proto/plugin/v1"
)

// orderCheck is an analyzer with the plugin orders, which breaches once they have stopped.
type orderCheck struct {
	analyzer
	stopped *atomic.Bool
	latest  *atomic.Pointer[pluginv1.EvaluateRequest]
}

func (o orderCheck) Evaluate(ctx context.Context, provider string, req *pluginv1.EvaluateRequest) (rollout.Measurement, error) {
	if provider != "orders" {
		return o.analyzer.Evaluate(ctx, provider, req)
	}
	o.latest.Store(req)
	if o.stopped.Load() {
		return rollout.Measurement{Verdict: rollout.Breach, Detail: "no orders"}, nil
	}
	return rollout.Measurement{Verdict: rollout.Pass}, nil
}

func TestCheckRollsBackFromABake(t *testing.T) {
	var stopped atomic.Bool
	var latest atomic.Pointer[pluginv1.EvaluateRequest]
	c := smallSite(team(4, 4, func(*exchange) {}), 1)
	c.rate = 2
	c.plugins = func(a analyzer) rollout.Analyzer { return orderCheck{a, &stopped, &latest} }
	c.settings = func(r *donav1.StartRolloutRequest) {
		withBake(r)
		r.Analysis = append(r.Analysis, &donav1.AnalysisQuery{Name: "orders", Provider: "orders", NoMaxValue: true, AfterPromotionSeconds: 3600})
	}
	c.run(t, func(t *testing.T, s *simulation) {
		s.awaitPromotion(canary)
		s.sendTraffic(3*time.Minute, always)
		req := latest.Load()
		if !req.AfterPromotion || req.Canary.Requests == 0 {
			t.Errorf("the check did not get the calls after the promotion: %v", req)
		}
		if req.Comparison == nil || req.Comparison.All != nil {
			t.Errorf("the comparison must be present and empty: %v", req.Comparison)
		}
		stopped.Store(true)
		s.expectReturn(2*time.Minute, canary, "after the promotion, orders: no orders")
		s.sendTraffic(5*time.Minute, always)
		s.expectRunning(stable, canary)
		state := s.detail().Status.GetAfterPromotion().GetState()
		if state != donav1.AfterPromotionStatus_STATE_RESTORED_BREACHES || s.latest().Event != rollout.Rollback {
			t.Errorf("got %s after the event %s", state, s.latest().Event)
		}
		s.expectNotified("rollout.promote ok, rollout.rollback failed, alarm.raised notice")
		s.take(donav1.ReleaseSummary_Action_KIND_TRY_AGAIN, "dona rollout lift web v2")
		if status := s.variant(canary); status.State != donav1.VariantStatus_STATE_ROLLING_OUT {
			t.Errorf("v2 is %s: %s", status.State, status.Reason)
		}
	})
}
